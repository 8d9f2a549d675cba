"""The exported page in a real browser: a click on an event shows its causal past."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

import pytest
from browser import AXE, Page

from demi.export import html
from demi.export.registry import FORMATS
from demi.export.steps import Source
from demi.render.cause import find_cause
from demi.trace.causality import Causality, members
from demi.trace.codec import load
from demi.trace.model import Entry, RunHeader, Trace

from .test_formats import enemy

ROOT = Path(__file__).parent.parent.parent
pytestmark = [
    pytest.mark.needs("browser"),
]


EVENTS = "[...document.querySelectorAll('g.event{}')].map(e => Number(e.dataset.step))"
WHAT = "document.getElementById('what').textContent"


def exported(trace: Trace, file: Path) -> Path:
    file.write_text(FORMATS["html"].write(Source(trace)), "utf-8")
    return file


def text(page: Page, element: str) -> str:
    return str(page.ask(f"document.getElementById('{element}').innerText"))


def test_the_page_opens_at_the_violation_and_a_click_shows_the_causal_past(tmp_path: Path) -> None:
    trace = load(ROOT / "traces/raft/raft-45.min.jsonl")
    number = 20  # the second vote that makes n1 leader
    past = [at + 1 for at in members(Causality(trace).past(number - 1))]
    with Page(exported(trace, tmp_path / "bug.html")) as page:
        assert page.ask(WHAT) == "22. deliver VoteCandidate#2 from n3"
        assert "n1 and n2 are both leader of term 2" in text(page, "panel")
        assert page.ask(EVENTS.format(".telling")) == [20, 22]  # each node becomes leader
        page.click(f'g[data-step="{number}"] .mark')
        assert page.ask(EVENTS.format(".past")) == past
        assert page.ask(EVENTS.format(".selected")) == [number]
        rest = set(range(1, len(trace) + 1)) - {*past, number}
        assert set(page.ask(EVENTS.format(".apart"))) == rest
        page.click_text("What led to it")
        page.click_text("Why it is needed")
        assert text(page, "past").splitlines() == [f"{n}. {trace.entries[n - 1].id}" for n in past]
        assert text(page, "changes") == "role candidate→leader"
        changed = "[...document.querySelectorAll('tr.changed')].map(e => e.textContent)"
        assert page.ask(changed) == ["rolecandidate leader"]
        assert "n1" in text(page, "why")
        assert page.ask("location.hash") == f"#step={number}"
        assert page.errors == []
        assert page.requested == [(tmp_path / "bug.html").as_uri()]


@pytest.mark.slow
def test_one_key_hides_the_messages_between_servers(tmp_path: Path) -> None:
    trace = load(ROOT / "tests/viewer/findings/etcd.jsonl.gz")
    rows = "document.getElementById('rows').textContent"
    with Page(exported(trace, tmp_path / "bug.html")) as page:
        assert "MsgAppResp term=" in page.ask(rows)
        assert page.ask("document.querySelectorAll('.arrow.missed').length")
        page.press("M")
        assert "MsgAppResp term=" not in page.ask(rows) and "write(k" in page.ask(rows)
        assert page.errors == []


def test_keys_links_search_and_hidden_nodes(tmp_path: Path) -> None:
    trace = load(ROOT / "traces/raft/raft-45.min.jsonl")
    votes = [at + 1 for at, entry in enumerate(trace.entries) if "VoteCandidate" in str(entry.id)]
    with Page(exported(trace, tmp_path / "bug.html")) as page:
        page.ask("location.hash = '#step=3'; dispatchEvent(new HashChangeEvent('hashchange'))")
        assert page.ask(EVENTS.format(".selected")) == [3]
        page.press("j")
        assert page.ask(EVENTS.format(".selected")) == [4]
        page.press("v")
        assert page.ask(EVENTS.format(".selected")) == [22]
        page.press("c")
        assert page.ask(EVENTS.format(".selected")) == [16]
        page.ask("document.getElementById('search').value = 'votecandidate#'")
        page.ask("document.getElementById('search').dispatchEvent(new Event('input'))")
        assert text(page, "hits") == f"{len(votes)} of 22 events match"
        page.click("#only-hits")
        assert page.ask(EVENTS.format("")) == [16, *votes]  # The selected event keeps its row.
        page.click("#only-hits")
        page.click("#heads button:nth-of-type(4)")  # n4
        there = [at + 1 for at, entry in enumerate(trace.entries) if entry.name.node != "n4"]
        assert page.ask(EVENTS.format("")) == there
        page.click("#hidden button")
        assert len(page.ask(EVENTS.format(""))) == 22
        page.press("Escape")
        assert page.ask(EVENTS.format(".selected")) == []
        assert page.errors == []


def test_folds_open_by_click_and_by_key_and_the_stack_chooses_the_source(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    findings = ROOT / "tests/viewer/findings"
    for source in findings.glob("*.txt"):
        (tmp_path / source.stem).write_bytes(source.read_bytes())
    monkeypatch.chdir(tmp_path)
    cluster = load(findings / "cluster.jsonl.gz")
    deciding = find_cause(cluster).deciding.step
    here = "document.querySelector('#source .here').textContent"
    with Page(exported(cluster, tmp_path / "cluster.html")) as page:
        assert page.ask(EVENTS.format(".selected")) == [deciding]
        assert "socket.create_connection" in page.ask(here)
        page.press("M")  # Beside the messages, the page draws no folds.
        folded = page.ask("shown.length")
        first, size = page.ask(f"[...folds].findLast(([at]) => at < {deciding})")
        page.click(f'g[data-fold="{first}"]')
        assert page.ask("shown.length") == folded + size - 1
        page.ask(f"choose({first - 1})")
        page.press("x")
        assert page.ask("shown.length") == folded
        page.press("x")
        page.press("j")
        assert page.ask(EVENTS.format(".selected")) == [first + 1]
        page.press("v")
        assert page.ask(EVENTS.format(".selected")) == [len(cluster)]
        page.press("!")
        assert page.ask(EVENTS.format(".selected")) == [deciding]
        assert page.errors == []

        page.open(exported(load(findings / "sdn.jsonl.gz"), tmp_path / "sdn.html").as_uri())
        assert "self.install(datapath, 1, match, out)" in page.ask(here)
        said = page.ask("document.querySelector('.event.selected .said').textContent")
        assert said.startswith("2: h1>h2 output 1"), "the entry comes before the line that sent it"
        for pane in ("chart", "source"):
            assert page.ask(f"find('{pane}').scrollWidth <= find('{pane}').clientWidth"), pane
        page.ask(
            "panel.querySelector('.stack').selectedIndex = 0, panel.querySelector('.stack').onchange()"
        )
        assert "send_msg" in page.ask(here)
        assert "port 1 is down" in text(page, "network")
        page.press("v")
        page.click("#deciding")
        assert "flow_mod" in page.ask(WHAT)
        assert page.errors == []


@pytest.mark.slow
def test_a_sentence_of_the_story_and_its_event_lead_to_each_other(tmp_path: Path) -> None:
    trace = load(ROOT / "traces/processes/jetstream.jsonl.gz")
    current = "document.querySelector('.story [aria-current]')?.innerText"
    with Page(exported(trace, tmp_path / "bug.html")) as page:
        assert page.ask("document.querySelector('.sentence').innerText") == "After: 5. n2 resumes"
        page.click(".sentence")
        assert "5. n2 resumes" in page.ask(current)
        page.click(".story li:nth-child(5) a")
        assert "4. add(700009) on n1: ok" in page.ask(
            "svg.querySelector('.event.selected').textContent"
        )
        assert "In the story: 4. add(700009)" in text(page, "panel")
        page.ask("search('(with 700009)')")
        assert page.ask("hits.length")
        page.ask("find('search').value = 'nowhere'; search('nowhere')")
        page.click("#only-hits")
        assert page.ask(EVENTS.format("")) == [741]
        assert page.errors == []


@pytest.mark.slow
def test_the_page_has_duplicates_and_all_nodes_at_issue_and_keeps_the_focus(tmp_path: Path) -> None:
    with Page(exported(load(ROOT / "traces/raft/raft-45.min.jsonl"), tmp_path / "a.html")) as page:
        page.resize(1366, 650)
        assert "State of n1" in text(page, "panel") and "State of n2" in text(page, "panel")
        assert page.ask("document.querySelector('#step-20 .said').textContent").startswith("= 18")
        page.click("#only-past")
        page.press("k")
        assert page.ask(EVENTS.format(".selected")) == [21]
        page.click("#only-past")
        page.ask(
            "[...panel.querySelectorAll('button')].find(e => /previous/.test(e.innerText)).focus()"
        )
        page.press("Enter")
        assert page.ask("document.activeElement.innerText") == "previous on the node"
        selected = page.ask("chosen")
        scrolled = page.ask("panel.scrollTop")
        page.press("ArrowDown")
        assert page.until(f"panel.scrollTop > {scrolled}") and page.ask("chosen") == selected
        page.open(exported(load(ROOT / "traces/sdn/R1.min.jsonl"), tmp_path / "b.html").as_uri())
        page.press("v")
        assert "Flow table of s3" in text(page, "panel")
        assert page.errors == []


def test_two_runs_stand_side_by_side(tmp_path: Path) -> None:
    small = load(ROOT / "traces/raft/raft-45.min.jsonl")
    long = load(ROOT / "traces/raft/raft-45.jsonl.gz")
    file = tmp_path / "both.html"
    file.write_text(html.compare(Source(long, "long"), Source(small, "small")), "utf-8")
    with Page(file) as page:
        assert page.ask(WHAT) == f"first run, {len(long)}. deliver VoteCandidate#14 from n3"
        page.press("v")
        assert page.ask(WHAT) == "second run, 22. deliver VoteCandidate#2 from n3"
        assert text(page, "other") == "in both, at another moment"
        page.press("k")
        assert page.ask(WHAT) == "second run, 21. deliver VoteCandidate#1 from n3"
        assert page.errors == []


@pytest.mark.skipif(not AXE.exists(), reason="no axe-core here: make browser installs it")
def test_the_page_can_be_used_without_a_mouse_and_without_seeing_it(tmp_path: Path) -> None:
    traces = [load(ROOT / f"traces/{name}.min.jsonl") for name in ("raft/raft-45", "sdn/R1")]
    (tmp_path / "both.html").write_text(html.compare(*map(Source, traces)), "utf-8")
    with Page(exported(traces[1], tmp_path / "bug.html")) as page:
        assert page.faults() == []
        page.open((tmp_path / "both.html").as_uri())
        assert page.faults() == []


def test_only_what_is_in_view_is_drawn(tmp_path: Path) -> None:
    trace = load(ROOT / "traces/raft/raft-42.jsonl.gz")
    assert len(trace) > 1_000
    with Page(exported(trace, tmp_path / "long.html")) as page:
        drawn = page.ask(EVENTS.format(""))
        assert len(trace) in drawn  # it opens at the violation, which is last
        assert len(drawn) < 80
        page.press("Escape")
        page.ask("document.getElementById('chart').scrollTop = 0")
        page.until("document.querySelector('g.event').dataset.step === '1'")


def test_a_paused_node_has_a_broad_line_until_it_goes_on(tmp_path: Path) -> None:
    names = ("ext:pause(a)#1", "b>c:m#1", "ext:resume(a)#1", "b>c:m#2")
    trace = Trace(RunHeader("t", {}, ("a", "b", "c")), tuple(map(Entry, names)))
    with Page(exported(trace, tmp_path / "run.html")) as page:
        ends = "['y1', 'y2'].map(end => Number(line.getAttribute(end)) / ROW)"
        asked = f"[...document.querySelectorAll('.lane.paused')].map(line => {ends})"
        assert page.ask(asked) == [[0.5, 2.5]]
        assert page.errors == []


def test_a_timer_that_fires_again_and_again_is_one_row_until_all_are_wanted(tmp_path: Path) -> None:
    beats = tuple(Entry(f"a!beat#{nth}") for nth in range(1, 6))
    trace = Trace(RunHeader("t", {}, ("a", "b")), (*beats, Entry("a>b:m#1")))
    said = "document.querySelector('#step-1 .said').textContent"
    with Page(exported(trace, tmp_path / "run.html")) as page:
        assert page.ask(EVENTS.format("")) == [1, 6]
        assert page.ask(said) == "timer beat of a fires 5 times, to step 5"
        page.click("#only-essential")
        assert page.ask(EVENTS.format("")) == [1, 2, 3, 4, 5, 6]
        assert page.ask(said) == ""
        assert page.errors == []


def test_of_many_nodes_those_without_an_event_begin_hidden(tmp_path: Path) -> None:
    trace = load(ROOT / "traces/raft/raft-45.min.jsonl")
    nodes = (*trace.header.nodes, *(f"idle{number}" for number in range(5)))
    more = replace(trace, header=replace(trace.header, nodes=nodes))
    heads = "[...document.querySelectorAll('#heads button')].map(head => head.textContent)"
    with Page(exported(more, tmp_path / "many.html")) as page:
        assert page.ask(heads) == ["n1", "n2", "n3", "n4"]
        page.click("#hidden button")
        assert page.ask(heads) == ["n1", "n2", "n3", "n4", "idle0"]
        assert page.errors == []


def test_text_of_an_enemy_stays_text(tmp_path: Path) -> None:
    file = exported(enemy(), tmp_path / "enemy.html")
    with Page(file) as page:
        for step in range(1, 7):
            page.click(f'g[data-step="{step}"] .mark')
            assert page.ask(EVENTS.format(".selected")) == [step]
        assert page.ask("document.images.length") == 0
        assert "onerror=alert(1)" in page.ask("document.querySelector('.facts').textContent")
        assert page.errors == []
        assert page.requested == [file.as_uri()]


def test_the_diagram_is_saved_as_a_picture(tmp_path: Path) -> None:
    trace = load(ROOT / "traces/raft/raft-45.min.jsonl")
    with Page(exported(trace, tmp_path / "bug.html")) as page:
        page.downloads(tmp_path)
        page.click("#save")
        saved = page.downloaded(tmp_path / "raft-ElectionSafety-in-22-events.png")
        width, height = (int.from_bytes(saved[at : at + 4], "big") for at in (16, 20))
        assert saved.startswith(b"\x89PNG")
        assert (
            width > height > 2 * 28 * len(trace)
        )  # two pixels for one, so that letters stay sharp
        assert page.ask(EVENTS.format(".selected")) == [22]
        assert page.errors == []
