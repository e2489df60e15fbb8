"""A worker whose jobs are Python statements, so that each test can script its behaviour."""

import json
import os
import signal
import time
from pathlib import Path
from typing import Any

job: dict[str, Any] = {}


def send(**reply: object) -> None:
    raw(json.dumps({"id": job["id"], **reply}).encode())


def raw(line: bytes) -> None:
    replies.write(line + b"\n")
    replies.flush()


def wait_for(file: str) -> None:
    while not Path(file).exists():
        time.sleep(0.01)


def begin() -> None:
    Path("pid").write_text(str(os.getpid()))


def hang() -> None:
    begin()
    signal.pause()


with open(3, "rb") as jobs, open(4, "wb") as replies:
    exec(os.environ.get("LOAD", ""))
    raw(json.dumps({"ready": True, "cancellable": "CANCELLABLE" in os.environ}).encode())
    for job in map(json.loads, jobs):
        exec(job["arguments"])
    Path("closed").touch()
