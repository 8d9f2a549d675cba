"""What a reader sees of an exported run, in two browsers and four windows."""

import json
from functools import cache

import pytest
from gallery import ROOT

from demi.export import html
from demi.export.steps import Source
from demi.trace.codec import load

from .conftest import in_each_window

pytestmark = [pytest.mark.slow]

RAFT = "traces/raft/raft-45.min.jsonl"
CLUSTER = "traces/processes/jetstream.jsonl.gz"
CONTROLLER = "traces/sdn/failover.min.jsonl"
ROW = ".row.selected"


@pytest.fixture(scope="module")
def export(tmp_path_factory):
    """Return the address of the page of one stored trace, or of the comparison of two."""
    folder = tmp_path_factory.mktemp("pages")

    @cache
    def write(*names):
        sources = [Source(load(ROOT / name), name) for name in names]
        file = folder / f"{len([*folder.iterdir()])}.html"
        file.write_text(html.compare(*sources) if names[1:] else html.write(*sources), "utf-8")
        return file.as_uri()

    return write


def open_anew(page, address):
    page.open("about:blank")
    page.open(address)


def selected(page):
    """Return the number of the event whose row and details are both on the screen, or 0."""
    if not (page.shows(f"{ROW}, .event.selected .number") and page.shows("#what")):
        return 0
    return int(page.ask("document.getElementById('what').textContent").partition(".")[0])


def search(page, text):
    page.fill("#search", text)
    return page.ask("hits.map(at => at + 1)")


@pytest.mark.parametrize(
    ("name", "step", "node", "stale"),
    [(CONTROLLER, 19, "c1", "true"), ("traces/pysyncobj/84.min.jsonl", 5, "n1", "leader")],
)
def test_a_crashed_node_is_down_and_has_no_state(page, export, name, step, node, stale):
    for _ in in_each_window(page):
        open_anew(page, f"{export(name)}#step={step}")
        assert page.sees(f"State of {node} after it: down")
        assert stale not in page.ask("document.querySelector('.part').innerText")


def test_the_node_that_has_raised_is_the_one_that_fails(page, export):
    for _ in in_each_window(page):
        open_anew(page, export("traces/sdn/null-pointer.min.jsonl"))
        assert page.sees("c1 fails in Paths.rewire:202") and page.finds("c1 raised AttributeError")
        assert "s20 fails" not in page.ask("document.body.innerText")


def test_whatever_selects_an_event_brings_its_row_and_details_into_view(page, export):
    for _ in in_each_window(page):
        open_anew(page, f"{export(CLUSTER)}#step=786")
        assert selected(page) == 786
        page.click("#violation")
        assert selected(page) == 3956
        page.click_text("5. n2 resumes")
        assert selected(page) == 770
        page.ask("scrollTo(0, 0), document.activeElement.blur()")
        page.press("ArrowDown")
        assert selected(page) == 771
        assert search(page, "raft.go:2841")[0] == 781
        page.press("Enter")
        assert selected(page) == 781


def test_the_details_begin_with_the_message_and_the_state(page, export):
    for _ in in_each_window(page):
        open_anew(page, f"{export(RAFT)}#step=22")
        assert page.shows("#panel .payload") and page.sees("State of n2 after it")
        open_anew(page, f"{export(CLUSTER)}#step=781")
        assert page.shows("#exchange") and page.shows("#panel .payload")
        assert not page.sees("file not found")
        assert page.finds("file not found") and not page.ask("find('source').checkVisibility()")
        assert page.ask("panel.querySelectorAll('button').length") < 6


def test_the_keyboard_reaches_the_diagram_with_two_keys(page, export):
    for _ in in_each_window(page):
        open_anew(page, export(CLUSTER))
        page.ask("[...document.querySelectorAll('a, button, input, [tabindex]')][0].focus()")
        assert page.sees("Skip to the events")
        page.press("Enter")
        assert page.ask("document.activeElement.id") == "rows" and selected(page) == 781


def test_the_state_of_any_node_can_be_shown(page, export):
    for _ in in_each_window(page):
        open_anew(page, f"{export(RAFT)}#step=22")
        page.click_text("State of n3 after it")
        page.ask(
            "panel.querySelector('[data-key=\"state 2\"] table').scrollIntoView({block: 'nearest'})"
        )
        assert page.shows('[data-key="state 2"] td')
        page.press("k")  # It stays open.
        assert "term\t2" in page.ask("panel.querySelector('[data-key=\"state 2\"]').innerText")
        open_anew(page, f"{export('traces/sdn/discovery-loop.min.jsonl')}#step=57")
        assert all(page.finds(f"Flow table of s{number}") for number in (1, 3, 4))


@pytest.mark.parametrize(
    ("name", "text", "event", "shown"),
    [
        (CLUSTER, "raft.go:2841", 781, "raft.go:2841"),
        (CLUSTER, "700007", 802, "700007"),
        (RAFT, "term=2", 22, "{term: 2}"),
        (CONTROLLER, "paths.py:208", 17, "paths.py:208"),
        ("traces/sdn/R4.min.jsonl", "eth_type=0x88cc", None, "eth_type=0x88cc"),
    ],
    ids=["line of Go", "binary", "field", "line of Python", "flow entry"],
)
def test_the_search_finds_what_the_page_shows(page, export, name, text, event, shown):
    for _ in in_each_window(page):
        open_anew(page, export(name))
        hits = search(page, f"{text} ")
        assert hits and event in (None, *hits) and page.sees(f"{len(hits)} of ")
        page.ask(f"choose({(event or hits[0]) - 2})")
        page.press("Enter")
        assert page.shows("#panel .found")
        assert shown in page.ask("panel.querySelector('.found').textContent")
    assert search(page, text) == hits


def test_the_search_finds_nothing_that_the_page_does_not_show(page, export):
    for _ in in_each_window(page):
        open_anew(page, export(RAFT))
        assert search(page, "leader") == [20, 22] and page.sees("2 of 22 events match")
        assert search(page, "payload") == [] and page.sees("0 of 22 events match")


def test_a_step_of_the_story_has_a_row_and_its_name_among_the_matches(page, export):
    for _ in in_each_window(page):
        open_anew(page, export(CLUSTER))
        search(page, "raft.go:2841")
        page.click("#only-hits")
        page.click_text("4. add(700009) on n1: ok")
        assert selected(page) == 741 and page.sees("741. add(700009)")
        assert "demi_rest" not in page.ask("svg.querySelector('.event.selected').textContent")


def test_back_returns_to_the_event_before_and_the_address_can_be_copied(page, export):
    for _ in in_each_window(page):
        open_anew(page, export(RAFT))
        page.click_text("18")
        page.click('g[data-step="20"] .mark', times=2)
        assert selected(page) == 20
        page.press("j")
        address = page.ask("location.href")
        page.back()
        page.until("location.hash === '#step=18'")
        assert selected(page) == 18
        page.back()
        page.until("location.hash === '' && chosen === 21")
        open_anew(page, address)
        assert selected(page) == 21


@pytest.mark.parametrize("step", ["99999", "0", "x"])
def test_an_address_without_an_event_says_so_and_leads_back(page, export, step):
    for _ in in_each_window(page):
        open_anew(page, f"{export(RAFT)}#step={step}")
        assert page.sees(f"There is no event {step}") and not page.shows(ROW)
        page.click_text("Go to the event")
        assert selected(page) == 22


def test_the_legend_has_the_marks_of_the_rows(page, export):
    for _ in in_each_window(page):
        open_anew(page, export(CLUSTER))
        legend = page.ask(
            "[...document.querySelectorAll('.legend span')].map(one => one.textContent)"
        )
        marked = [text for text in legend if text[0] in "!*~="]
        assert [text[0] for text in marked] == [*"!*~="] and all(map(page.finds, marked))


def test_two_clusters_are_compared_by_their_stories(page, export):
    address = export(
        "tests/viewer/findings/etcd.jsonl.gz", "tests/viewer/findings/cluster.jsonl.gz"
    )
    for _ in in_each_window(page):
        open_anew(page, address)
        assert page.sees("First run:") and page.sees("Second run:")
        assert page.ask("shown.length") < 60
        assert "acknowledges write(k1, 700006)" in page.ask("shown.map(saidOf).join()")
        page.click("#only-essential")
        assert page.ask("shown.length") > 700


def rebuild_states(path):
    """Yield each node's state after each event, as docs/reference/trace-format.md says. None is down."""
    trace = load(path)
    states = {node: trace.header.boot.get("state", {}).get(node) for node in trace.header.nodes}
    for entry in trace.entries:
        for node, delta in {entry.name.node: entry.delta, **entry.also}.items():
            if delta == {"up": False}:
                states[node] = None
            elif delta:
                state = states[node] = dict(states[node] or {})
                for field, value in delta.items():
                    is_appended = isinstance(value, dict) and [*value] == ["+"]
                    state[field] = [*state.get(field, ()), *value["+"]] if is_appended else value
        yield [*states.values()]


PAGE_STATES = """all.map(at => data.nodes.slice(0, NODES).map((_, node) =>
  isDuring(data.down, node, at) ? null : Object.fromEntries(stateAt(node, at)[0])))"""
CHROMIUM = pytest.param("chromium", marks=pytest.mark.needs("browser"))
TRACES = sorted(str(path.relative_to(ROOT)) for path in ROOT.glob("traces/*/*.jsonl*"))


@pytest.mark.parametrize("browser", [CHROMIUM], indirect=True)
@pytest.mark.parametrize("name", TRACES)
def test_the_state_of_each_node_at_each_event_is_that_of_the_trace(page, export, name):
    expected = [*rebuild_states(ROOT / name)]
    page.open(export(name))
    shown = page.ask(f"JSON.stringify({PAGE_STATES.replace('NODES', str(len(expected[0])))})")
    for step, (states, true_states) in enumerate(zip(json.loads(shown), expected, strict=True), 1):
        assert [*map(is_same, states, true_states, strict=True)] == [True] * len(states), (
            step,
            states,
            true_states,
        )


def is_same(shown, true):
    """Compare two values. The page has a short form of a long one, and a large number as its digits."""
    if isinstance(shown, dict) and isinstance(true, dict):
        return shown.keys() == true.keys() and all(is_same(shown[key], true[key]) for key in true)
    if isinstance(shown, list) and isinstance(true, list):
        return len(shown) == len(true) and all(map(is_same, shown, true, strict=True))
    is_long = (isinstance(true, list) and len(true) > 64) or len(json.dumps(true)) > 2000
    return shown in (true, str(true)) or (is_long and isinstance(shown, str) and "…" in shown)
