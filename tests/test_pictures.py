"""The pictures in the documents are made by the tools: the layers from their test, runs by `demi`.

    python tests/test_pictures.py     makes them again

A drawing that is not checked describes what somebody meant once.
"""

from __future__ import annotations

import re
import sys
from pathlib import Path

import pytest

sys.path.insert(0, str(Path(__file__).parent))

from test_layers import LAYERS, ROOT

from demi.export.registry import FORMATS
from demi.export.steps import Source
from demi.trace.codec import load

DOCS = ROOT / "docs"
ARCHITECTURE = DOCS / "project" / "architecture.md"
GALLERY = DOCS / "gallery"
BEGIN, END = "<!-- layers: made by tests/test_pictures.py -->", "<!-- end of layers -->"
AGAIN = "now: python tests/test_pictures.py"
PICTURES = {
    "raft-45.svg": ("raft/raft-45.min.jsonl", "svg"),
    "raft-45.txt": ("raft/raft-45.min.jsonl", "text"),
    "raft-45.mmd": ("raft/raft-45.min.jsonl", "mermaid"),
    "pysyncobj-84.svg": ("pysyncobj/84.min.jsonl", "svg"),
    "pysyncobj-84.dot": ("pysyncobj/84.min.jsonl", "dot"),
}


def draw_layers() -> str:
    """Draw the layers from the top, each with its packages."""
    rows = [
        f"{layer:>2}  {title:<50}{' '.join(sorted(names.split()))}"
        for layer, (title, names) in enumerate(LAYERS)
    ]
    return "\n".join(["```text", *reversed(rows), "```"])


def with_layers(text: str) -> str:
    """The document with its drawing made again."""
    head, _, rest = text.partition(BEGIN)
    _, _, tail = rest.partition(END)
    return f"{head}{BEGIN}\n\n{draw_layers()}\n\n{END}{tail}"


def picture(name: str) -> str:
    trace, form = PICTURES[name]
    return FORMATS[form].write(Source(load(ROOT / "traces" / trace), Path(trace).name))


def test_the_layers_are_those_that_their_test_enforces() -> None:
    text = ARCHITECTURE.read_text("utf-8")
    assert text == with_layers(text), AGAIN


@pytest.mark.parametrize("name", PICTURES)
def test_the_gallery_is_what_the_tools_draw(name: str) -> None:
    assert (GALLERY / name).read_text("utf-8") == picture(name), AGAIN


def test_each_picture_is_shown_somewhere() -> None:
    pages = {f"pages/{path.name}" for path in (GALLERY / "pages").iterdir()}
    assert {path.name for path in GALLERY.glob("*.*")} == set(PICTURES)
    text = "".join(page.read_text("utf-8") for page in DOCS.rglob("*.md"))
    assert set(re.findall(r"\(\.\./gallery/([^)]+)\)", text)) == set(PICTURES) | pages


if __name__ == "__main__":
    ARCHITECTURE.write_text(with_layers(ARCHITECTURE.read_text("utf-8")), "utf-8")
    GALLERY.mkdir(exist_ok=True)
    for one in PICTURES:
        (GALLERY / one).write_text(picture(one), "utf-8")
