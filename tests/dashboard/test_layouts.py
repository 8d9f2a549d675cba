"""What a reader sees of a finding, in two browsers and three windows, from a file and from `demi serve`."""

import json
import re

import pytest
from gallery import RAFT, ROOT, WORKER

from demi.export.registry import FORMATS
from demi.export.steps import Source
from demi.trace.codec import load

from .conftest import copy_trace, make_project, serving

pytestmark = [pytest.mark.slow]

RUNS = {
    "model.jsonl": RAFT,
    "cluster #1?.jsonl.gz": ROOT / "traces/processes/jetstream.jsonl.gz",
    "controller.jsonl": ROOT / "traces/sdn/R1.min.jsonl",
    "worker.jsonl.gz": WORKER,
}
STORIES = {
    "model.jsonl": r"(?m)^ +(n\d.* (?:since|twice,) .*)$",
    "cluster #1?.jsonl.gz": r"(?m)^(?: +\d+\.\d s|needs|lead) +(\S.*)$",
    "controller.jsonl": r"(?m)^(?: +|way .*)(s3: .*|port 1 is down)$",
    "worker.jsonl.gz": r"(?m)^\w* +(step \d+, \w+: \w+|Lost update: \w+|The concurrent \w+)",
}
"""The sentences of the story in the output of `demi view`."""
WINDOWS = (950, 700), (1366, 650), (420, 800)
ROW_PIXELS = 28
VISIBLE = """(selector => {
  const box = document.querySelector(selector).getBoundingClientRect();
  return Math.min(box.bottom, ROOM) - Math.max(box.top, 0);
})"""


@pytest.fixture(scope="module")
def served(tmp_path_factory):
    demi = make_project(tmp_path_factory.mktemp("served"))
    for name, path in RUNS.items():
        copy_trace(demi, path, name)
    with serving(demi) as server:
        yield demi, server.address


def open_run(page, served, name, is_served):
    """Return how many pixels of the run's page are on the screen."""
    demi, address = served
    if not is_served:
        file = demi.folder / "page.html"
        file.write_text(FORMATS["html"].write(Source(load(RUNS[name]))), "utf-8")
        page.open("about:blank")
        page.open(file.as_uri())
        return page.ask("innerHeight")
    page.open(f"{address}traces")
    links = "[...document.querySelectorAll('tbody a')]"
    page.open(page.ask(f"{links}.find(one => one.textContent === {json.dumps(name)}).href"))
    assert page.ask("document.documentElement.scrollWidth <= innerWidth")
    room = page.ask("innerHeight - document.querySelector('iframe').getBoundingClientRect().top")
    page.enter_frame()
    return min(room, page.ask("innerHeight"))


@pytest.mark.parametrize("is_served", [False, True], ids=["file", "served"])
@pytest.mark.parametrize("name", RUNS, ids=lambda name: re.match(r"\w+", name)[0])
def test_the_story_and_ten_rows_of_the_diagram_are_visible(page, served, name, is_served):
    terminal = served[0].here("view", RUNS[name], "--plain", "--width", 400).out
    sentences = re.findall(STORIES[name], terminal.partition("\nevent ")[0])
    assert len(sentences) >= 2
    for width, height in WINDOWS:
        page.resize(width, height)
        visible = VISIBLE.replace("ROOM", str(open_run(page, served, name, is_served)))
        page.until("!!document.querySelector('g.event')")
        shown = page.ask("document.querySelector('header').innerText").split()
        assert [one for one in sentences if " ".join(one.split()) not in " ".join(shown)] == []
        assert page.ask("document.documentElement.scrollWidth <= innerWidth")
        assert page.ask(f"{visible}('header')") > 100
        if width < 800:  # The diagram follows the story, whose links lead to it.
            page.ask("document.querySelector('header a[href^=\"#step\"]').click()")
            assert page.ask(f"{visible}('.row.selected')") > ROW_PIXELS - 2
        assert page.ask(f"{visible}('#chart') - {visible}('#heads')") >= 10 * ROW_PIXELS
    assert page.errors == []
