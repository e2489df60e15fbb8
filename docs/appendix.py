"""An mdbook preprocessor that appends the files which the manual links to outside its folder.

Those links work in a checkout, but would lead nowhere in the built book. The design notes are not
part of the book, so a link to one becomes its path in the repository.
"""

import json
import os
import re
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

DOCS = Path(__file__).resolve().parent
ROOT = DOCS.parent
SUMMARY = DOCS / "SUMMARY.md"
DESIGN_NOTES = DOCS / "internals"
# Code is matched too, so that a link inside it is left alone.
LINK = re.compile(r"```.*?```|`[^`\n]*`|\[(?P<text>[^][]*)\]\((?P<path>[^)#:\s]+)(?P<anchor>#[^)]*)?\)", re.DOTALL)


def page_of(file: Path) -> Path:
    """Return the path that a file has in the book."""
    if file == SUMMARY:
        return Path("index.md")
    if file.is_relative_to(DOCS):
        return file.relative_to(DOCS)
    return Path("source", f"{file.relative_to(ROOT)}".removesuffix(".md") + ".md")


def relink(text: str, file: Path, linked: list[Path]) -> str:
    """Point a file's links at the book's pages, and add new targets outside the manual to `linked`."""

    def replace(match: re.Match[str]) -> str:
        if not match["path"]:
            return match[0]
        target = (file.parent / match["path"]).resolve()
        anchor = match["anchor"] or ""
        if target.is_relative_to(DESIGN_NOTES):
            return f"{match['text']} (`{target.relative_to(ROOT).as_posix()}{anchor}`)"
        if not target.is_relative_to(DOCS) and target not in linked:
            linked.append(target)
        path = Path(os.path.relpath(page_of(target), page_of(file).parent)).as_posix()
        return f"[{match['text']}]({path}{anchor})"

    return LINK.sub(replace, text)


def render(file: Path, linked: list[Path]) -> str:
    """Return a file or a folder as Markdown."""
    if file.suffix == ".md":
        return relink(file.read_text("utf-8"), file, linked)
    text = "\n".join(sorted(os.listdir(file))) if file.is_dir() else file.read_text("utf-8")
    return f"# {file.name}\n\n`````{file.suffix[1:]}\n{text.rstrip()}\n`````\n"


def chapters(items: list[Any]) -> Iterator[dict[str, Any]]:
    for item in items:
        if "Chapter" in item:
            yield item["Chapter"]
            yield from chapters(item["Chapter"]["sub_items"])


def new_chapter(name: str, file: Path, content: str) -> dict[str, Any]:
    path = page_of(file).as_posix()
    return {"Chapter": {"name": name, "content": content, "path": path, "sub_items": [], "parent_names": []}}


def main() -> None:
    _, book = json.load(sys.stdin.buffer)
    linked: list[Path] = []
    for chapter in chapters(book["items"]):
        chapter["content"] = relink(chapter["content"], DOCS / chapter["source_path"], linked)
    # The list grows during this loop.
    pages = {file: render(file, linked) for file in linked}
    book["items"].append({"PartTitle": "Files of the repository"})
    for file, content in sorted(pages.items()):
        book["items"].append(new_chapter(file.relative_to(ROOT).as_posix(), file, content))
    # Otherwise mdbook copies the first chapter to the top folder, which breaks its relative links.
    book["items"].insert(0, new_chapter("Contents", SUMMARY, SUMMARY.read_text("utf-8")))
    json.dump(book, sys.stdout)


# mdbook first calls `appendix.py supports RENDERER`, to which success means yes.
if len(sys.argv) == 1:
    main()
