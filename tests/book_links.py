"""Checks that every link and image in the built manual has a target: book_links.py FOLDER."""

import html
import re
import sys
from pathlib import Path
from urllib.parse import unquote, urlsplit

book = Path(sys.argv[1]).resolve()
pages = {page: page.read_text("utf-8") for page in book.rglob("*.html")}
checked, broken = 0, []
for page, text in pages.items():
    for link in re.findall(r'<(?:a|img)\b[^>]*? (?:href|src)="([^"]*)"', text):
        url = urlsplit(html.unescape(link))
        if url.scheme or url.netloc:
            continue
        checked += 1
        target = (page.parent / unquote(url.path)).resolve() if url.path else page
        has_anchor = not url.fragment or f'id="{unquote(url.fragment)}"' in pages.get(target, "")
        if not (target.is_relative_to(book) and target.exists() and has_anchor):
            broken.append(f"{page.relative_to(book)}: {link}")
print(*broken, f"{len(broken)} of {checked} links are broken", sep="\n")
sys.exit(bool(broken) or not checked)
