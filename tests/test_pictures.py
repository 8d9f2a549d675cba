"""The pictures in the documents are made by the tools: the layers from the real imports, runs by `demi`.

    python tests/test_pictures.py     makes them again

A drawing that is not checked describes what somebody meant once.
"""

from __future__ import annotations

import re
import sys
from collections import defaultdict
from pathlib import Path

import pytest

sys.path.insert(0, str(Path(__file__).parent))

from test_layers import LAYER_OF, LAYERS, ROOT, is_target, modules, package_of, summarize_files

from demi.export.registry import FORMATS
from demi.export.steps import Source
from demi.trace.codec import load

DOCS = ROOT / "docs"
ARCHITECTURE = DOCS / "project" / "architecture.md"
GALLERY = DOCS / "gallery"
BEGIN, END = "<!-- layers: made by tests/test_pictures.py -->", "<!-- end of layers -->"
AGAIN = "now: python tests/test_pictures.py"
WIDTH = 96
PICTURES = {
    "raft-45.svg": ("raft/raft-45.min.jsonl", "svg"),
    "raft-45.txt": ("raft/raft-45.min.jsonl", "text"),
    "raft-45.mmd": ("raft/raft-45.min.jsonl", "mermaid"),
    "pysyncobj-84.svg": ("pysyncobj/84.min.jsonl", "svg"),
    "pysyncobj-84.dot": ("pysyncobj/84.min.jsonl", "dot"),
}


def package_imports() -> dict[str, set[str]]:
    """Return, for each package, the other packages that its modules import."""
    found: dict[str, set[str]] = defaultdict(set)
    for name, file in modules(ROOT / "demi").items():
        package = package_of(name)
        found[package] |= {
            package_of(imported)
            for imported in summarize_files()[file].imported
            if imported.startswith("demi.") and not is_target(imported)
        } - {package, "demi", "core"}
    return dict(found)


def draw_layers() -> str:
    """Draw the layers from the top, each package with what it imports apart from `core`."""
    found = package_imports()
    lines = ["```text"]
    for layer, (title, names) in reversed(list(enumerate(LAYERS))):
        lines.append(f"{layer} {title} ".ljust(WIDTH, "─"))
        for name in sorted(set(names.split()) & set(found)):
            below = sorted(found[name], key=lambda other: (-LAYER_OF[other], other))
            lines.append(f"    {name:<14} {' '.join(below)}".rstrip())
    return "\n".join([*lines, "```"])


def with_layers(text: str) -> str:
    """The document with its drawing made again."""
    head, _, rest = text.partition(BEGIN)
    _, _, tail = rest.partition(END)
    return f"{head}{BEGIN}\n\n{draw_layers()}\n\n{END}{tail}"


def picture(name: str) -> str:
    trace, form = PICTURES[name]
    return FORMATS[form].write(Source(load(ROOT / "traces" / trace), Path(trace).name))


@pytest.mark.slow
def test_the_layers_are_those_of_the_real_imports() -> None:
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
