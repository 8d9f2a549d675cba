"""The traces that the manual's pictures show."""

from __future__ import annotations

import contextlib
import tempfile
from collections import defaultdict
from collections.abc import Iterator
from pathlib import Path

from demi.trace.codec import load
from demi.trace.locations import locations_in

ROOT = Path(__file__).parent.parent
PICTURES = ROOT / "docs" / "gallery" / "pages"
RAFT = ROOT / "tests/render/cases/raft-45.min.jsonl"  # with the lines of its cause
SEATS = ROOT / "tests/render/cases/seats.min.jsonl"
WORKER = ROOT / "tests/render/cases/shop-worker.jsonl.gz"


@contextlib.contextmanager
def in_recorded_project(path: Path) -> Iterator[None]:
    """Work in a directory that has the source lines of a trace, so that none is marked as missing."""
    trace = load(path)
    assert trace.footer is not None
    files: defaultdict[str, dict[int, str]] = defaultdict(dict)
    for part in (*trace.entries, trace.footer):
        for location in locations_in(part.extra):
            for frame in location.frames:
                if not frame.external:
                    files[frame.file][frame.line] = frame.text
    with tempfile.TemporaryDirectory() as folder, contextlib.chdir(folder):
        for name, lines in files.items():
            file = Path(name).resolve()
            assert file.is_relative_to(Path.cwd()), name
            file.parent.mkdir(parents=True, exist_ok=True)
            text = "".join(f"{lines.get(number, '')}\n" for number in range(1, max(lines) + 1))
            file.write_text(text, "utf-8")
        yield
