"""The pictures of exported pages in the documents are what a browser shows, as far as areas and colours go.

    python tests/export/test_page_pictures.py     makes them again; look at them

Letters differ from machine to machine, so pictures are compared when they are small.
"""

from __future__ import annotations

import sys
from pathlib import Path

import pytest

sys.path.insert(0, str(Path(__file__).parent.parent))

from browser import Page
from gallery import PICTURES, RAFT, ROOT, SEATS, WORKER, in_recorded_project

from demi.export.registry import FORMATS
from demi.export.steps import Source
from demi.trace.codec import load

RUNS = {
    "raft.png": RAFT,
    "requests.png": ROOT / "traces/services/checkout.min.jsonl",
    "network.png": ROOT / "traces/sdn/R1.min.jsonl",
    "etcd.png": ROOT / "traces/processes/etcd.min.jsonl.gz",
    "jetstream.png": ROOT / "traces/processes/jetstream.jsonl.gz",
    "seats.png": SEATS,
    "worker.png": WORKER,
}
NEAR = 2.0  # other fonts give less than that; another run gives more
pytestmark = [
    pytest.mark.needs("browser"),
]


def seen(page: Page, name: str, folder: Path) -> bytes:
    """What the page of a run looks like."""
    file = folder / f"{name}.html"
    path = RUNS[name]
    with in_recorded_project(path):
        file.write_text(FORMATS["html"].write(Source(load(path), path.name)), "utf-8")
    page.open(file.as_uri())
    return page.picture()


def test_the_pages_look_as_in_the_documents(tmp_path: Path) -> None:
    with Page("about:blank") as page:
        pictures = {name: seen(page, name, tmp_path) for name in RUNS}
        page.open("about:blank")
        stored = {name: (PICTURES / name).read_bytes() for name in RUNS}
        apart = {name: page.difference(pictures[name], stored[name]) for name in RUNS}
        assert {name: size for name, size in apart.items() if size > NEAR} == {}
        assert page.difference(pictures["raft.png"], stored["etcd.png"]) > NEAR


@pytest.mark.slow
def test_a_mark_of_the_chart_leads_to_its_step(tmp_path: Path) -> None:
    with Page("about:blank") as page:
        seen(page, "jetstream.png", tmp_path)
        for mark, step in (".wrong", 1370), (".down", 892):
            page.click(f".timechart {mark}")
            assert page.until(f"document.getElementById('panel').textContent.includes('{step}. ')")


if __name__ == "__main__":
    import tempfile

    PICTURES.mkdir(exist_ok=True)
    with tempfile.TemporaryDirectory() as scratch, Page("about:blank") as browser:
        for one in RUNS:
            (PICTURES / one).write_bytes(seen(browser, one, Path(scratch)))
