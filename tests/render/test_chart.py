"""The chart and the story of a cluster: what they say, and that they fit and stay text."""

from dataclasses import replace
from pathlib import Path
from xml.etree import ElementTree

import pytest

from demi.console.messages import violation_message
from demi.console.writer import format_lines
from demi.core.invariant import Detail, Verdict, Violation, violation_from_json, violation_to_json
from demi.export.chart_svg import draw_chart
from demi.export.report import report
from demi.export.steps import Source
from demi.faults.clusters.point_remarks import OVER
from demi.render.cause import find_sites
from demi.render.clusters.chart.drawing import ChartDrawing
from demi.render.clusters.chart.faults import count_in_words, find_faults
from demi.render.clusters.chart.model import chart_of
from demi.render.clusters.chart.story import format_story, shorten_story, tell_story
from demi.render.headline import describe_needs, has_earned_place, state_violation
from demi.trace.codec import load
from demi.trace.deciding import DecidingStep
from demi.trace.locations import SourceLine
from demi.trace.model import Entry, Footer, RunHeader, Trace

ROOT = Path(__file__).parents[2]
NATS = ROOT / "tests/viewer/findings/jetstream.jsonl.gz"


def run(steps, invariant="consistent", text="wrong", key="", nodes=("n1",), servers=3):
    """Return a trace with a step each second: a fault, `NODE> LINE`, or a line of the client."""
    entries = []
    for number, step in enumerate(steps, 1):
        node, _, line = step.partition("> ") if step[2] == ">" else ("client", "", step)
        name, log = (step, ()) if step.startswith("ext:") else (f"{node}!clock", (line,))
        entries.append(Entry(f"{name}#{number}", log=log, extra={"time": number}))
    names = (*(f"n{number + 1}" for number in range(servers)), "client")
    stated = Violation(invariant, Detail(nodes, text, key), len(entries) - 1)
    violation = violation_from_json(violation_to_json(stated))  # The reader takes the key apart.
    header = RunHeader("t", {}, names, strategy="episodes", parent="0")
    return Trace(header, tuple(entries), Footer(Verdict.VIOLATED, "", len(entries), violation))


def screen(trace, commands=("demi view 1", "demi replay 1", "demi debug 1")):
    message = violation_message(trace, trace.violation, next_commands=commands)
    rows = format_lines(message.lines).splitlines()
    assert len(rows) < 24 and max(map(len, rows)) <= 80
    return "\n".join(rows)


@pytest.mark.slow
def test_a_real_cluster_has_its_leaders_its_first_wrong_read_and_a_short_ticket():
    trace = load(NATS)
    chart = chart_of(trace)
    assert [(term.node, term.first + 1) for term in chart.terms] == [
        ("n2", 577),
        ("n1", 878),
        ("n2", 1495),
    ]
    assert chart.failing_step == 1827
    assert "needs     one pause and one crash\n" in screen(trace, ())
    assert len(report([Source(trace)]).splitlines()) < 80


@pytest.mark.slow
def test_the_manual_shows_a_real_report_of_the_run_in_the_readme():
    trace = load(ROOT / "traces/processes/jetstream.jsonl.gz")
    assert screen(trace, ()) in (ROOT / "docs/findings/reading-a-finding.md").read_text("utf-8")


@pytest.mark.slow
def test_the_clusters_of_every_release_fit_a_screen():
    traces = [load(path) for path in ROOT.glob("tests/kept/*/traces/*-nothing_lost-*")]
    assert len([screen(trace) for trace in traces if chart_of(trace)]) > 5


LOST = "700001 was acknowledged"
APPEND, READ = (
    'n1 transact([["append", "a", 700001]]) ok: []',
    'n1 transact([]) ok: [["r", "%s", []]]',
)


@pytest.mark.parametrize(
    ("steps", "violation", "wrong"),
    [
        # A read that is only late is not the first wrong one.
        (
            [
                "n2 add(700001) ok",
                'n1 read() ok: ""',
                'n1 read() ok: "700000-700002"',
                *['n1 read() ok: ""'] * 2,
            ],
            ("nothing_lost", LOST, "read, then lost/hang"),
            4,
        ),
        (
            ["n1 enqueue(700001) ok", *["n1 dequeue() ok"] * 2],
            ("nothing_lost", LOST, "never read/hang"),
            2,
        ),
        (
            [APPEND, READ % "b", READ % "a", READ % "a"],
            ("nothing_lost", LOST, "never read/hang"),
            3,
        ),
        (
            ['n2 acquire("b") ok: true', 'n1 acquire("a") ok: true'],
            ("consistent", "both", "two holders"),
            2,
        ),
        (
            [
                "ext:crash(n1)",
                "n1 read() fails: down",
                "ext:restart(n1)",
                *["n1 read() fails: no"] * 2,
            ],
            ("available", "n1 does not serve read", "hang"),
            4,
        ),
        (
            ['n2 write("a", 700001) ok', 'n1 read("b") ok: null', 'n1 read("a") ok: null'],
            ("nothing_lost", LOST, "never read/hang"),
            3,
        ),
        (
            ['n1 read("a") ok: null', 'n2 read("a") ok: 1', *['n1 read("a") ok: 2'] * 2],
            ("nothing_lost", "the servers disagree on a, which", "servers disagree/hang"),
            3,
        ),
    ],
    ids=["set", "queue", "transactions", "lock", "outage", "keys", "disagreement"],
)
def test_the_first_wrong_result_of_each_workload(steps, violation, wrong):
    chart = chart_of(run(steps, *violation))
    assert (chart.wrong.operation.step, chart.terms) == (wrong, [])


RESTART = "ext:crash(n1)", "ext:restart(n1)"
ADDED, EMPTY = ("n1 add(700001) ok", 'n1 read() ok: "700001"'), 'n%d read() ok: ""'


@pytest.mark.parametrize(
    ("steps", "violation", "wrong"),
    [
        ([*ADDED, EMPTY % 2, *RESTART, EMPTY % 1, EMPTY % 2], (LOST, "read, then lost/hang"), 6),
        ([*ADDED, EMPTY % 2, EMPTY % 1, *RESTART, EMPTY % 1], (LOST, "read, then lost/hang"), 4),
        (
            [ADDED[0], EMPTY % 1, *RESTART, EMPTY % 1, *RESTART, EMPTY % 1],
            (LOST, "never read/hang"),
            5,
        ),
        (
            ["n1 enqueue(700001) ok", "n2 dequeue() ok", *RESTART, "n1 dequeue() ok"],
            (LOST, "never read/hang"),
            5,
        ),
        (
            [
                'n1 read("a") ok: 1',
                'n2 read("a") ok: 1',
                'n2 read("a") ok: 2',
                'n1 read("a") ok: 1',
            ],
            ("the servers disagree on a, which", "servers disagree/hang"),
            4,
        ),
    ],
    ids=["replica", "lost-before-the-fault", "first-fault", "queue", "agreed-at-first"],
)
def test_a_server_that_only_lags_has_no_wrong_result(steps, violation, wrong):
    assert chart_of(run(steps, "nothing_lost", *violation)).wrong.operation.step == wrong


@pytest.mark.parametrize(("term", "leaders"), [(2, ["n1", "n2"]), (3, ["n2"])])
def test_two_servers_that_claim_one_term_both_lead(term, leaders):
    steps = ["n1> became leader at term 2", f"n2> became leader at term {term}", *["n3> tick"] * 2]
    assert chart_of(run(steps)).list_leaders(4) == leaders


@pytest.mark.parametrize(
    ("between", "leaders"), [("n3> tick", ["n1", "n2"]), ("n1 add(6) fails", ["n2"])]
)
def test_two_servers_that_keep_accepting_writes_both_lead(between, leaders):
    start = ["n1 add(1) ok", "n2 add(2) fails", "n2 add(3) fails", "ext:cut(n1,n2)"]
    assert (
        chart_of(run([*start, "n2 add(5) ok", between, "n1 add(7) ok"])).list_leaders(6) == leaders
    )


def test_the_story_of_two_holders_has_both_grants():
    trace = run([f"n{number} acquire() ok: true" for number in (1, 1, 2)], nodes=("n1", "n2"))
    rows = ("holds", "n1 acquire()", "granted"), ("then", "n2 acquire()", "granted")
    violation = replace(trace.violation, detail=replace(trace.violation.detail, rows=rows))
    trace = replace(trace, footer=replace(trace.footer, violation=violation))
    assert [event.step for event in tell_story(chart_of(trace))] == [2, 3]


def test_a_leader_is_not_drawn_while_no_write_succeeds():
    steps = ["n1> became leader at term 2", "n1 add(1) unknown", "n2 add(2) ok", "n3> tick"]
    steps += ["n1 add(3) unknown", "n1 add(4) fails", "ext:pause(n1)", "n2 add(5) ok", "n3> tick"]
    chart = chart_of(run(steps))
    assert [(span.start, span.end) for span in chart.list_spans()[:2]] == [(1, 5), (8, 9)]
    assert "n1 (last known leader) is paused" in [event.text for event in tell_story(chart)]


@pytest.mark.parametrize(
    ("between", "seconds", "needs"),
    [
        ("n1!clock", 0.003, "one isolation"),
        ("n1!clock", 1, "two cuts"),
        ("n2>n1:chunk", 0.003, "two cuts"),
    ],
)
def test_an_isolation_ends_at_once_if_no_server_can_tell_its_repairs_apart(between, seconds, needs):
    trace = run(["ext:cut(n1,n2)", "ext:cut(n1,n3)", "ext:heal(n1,n2)", "ext:heal(n1,n3)"])
    *earlier, last = trace.entries
    later = [Entry(f"{name}#9", extra={"time": 3 + seconds}) for name in (between, last.id[:-2])]
    faults = find_faults(replace(trace, entries=(*earlier, *later)), ["n1", "n2", "n3"])
    assert count_in_words([fault.noun for fault in faults]) == needs


def test_the_cuts_of_an_isolation_are_one_fault():
    isolation = ["ext:cut(n1,n2)", "ext:cut(n1,n3)", "ext:heal(n1,n2)", "ext:heal(n1,n3)"]
    small = run([*isolation, "ext:crash(n2)", "ext:crash(n3)"])
    assert describe_needs(small, run(isolation * 5)) == "one isolation and two crashes, of 5 faults"


def test_the_inputs_of_a_minimized_run_are_drawn_and_told():
    trace = run(["n1> became leader", *["ext:transfer(n1)"] * 2, "ext:apply(n2)"])
    assert [event.text for event in tell_story(chart_of(trace))][1:3] == [
        "n1 (leader) gets the input transfer 2 times, until 3.0 s",
        "n2 gets the input apply",
    ]
    assert "◇ input" in screen(trace)
    assert "◇" not in screen(replace(trace, header=replace(trace.header, parent="")))


def test_nine_servers_and_many_faults_fit_a_screen():
    faults = [f"ext:{word}(n{number})" for number in range(1, 10) for word in ("crash", "restart")]
    minimized = run([*faults, "n1 read() ok"], servers=9)
    assert "earlier rows of faults" in screen(
        replace(minimized, header=replace(minimized.header, parent=""))
    )
    # A failure that needs them all takes more than a screen.
    assert sum("crashes" in str(row) for row in format_story(chart_of(minimized), 80, 3)) == 9


def test_the_error_of_a_crash_is_not_cut_out():
    line = "Unrecoverable error: " + "0123," * 200
    trace = run([f"n1> {line}"], "crash", "starting / " * 40 + line, "exit 1@server")
    assert state_violation(trace, trace.violation).startswith("n1 ends with exit 1: Unrecoverable")
    assert "Unrecoverable error" in screen(trace)


def test_a_crash_is_stated_without_the_stack_that_an_earlier_step_has_printed():
    trace = run(["n1> "], "crash", 'n1 raised: File "a.py" / OSError: in use', "exit 1@python3")
    assert state_violation(trace, trace.violation) == "n1 ends with exit 1: OSError: in use"


@pytest.mark.parametrize("output", ["short record", "loading / short record"])
def test_a_start_that_fails_after_a_fault_point_is_stated_by_its_last_line(output):
    trace = run([f"n1> {OVER}"], "crash", f"n1 raised exit 1 in store: {output}", "exit 1@store")
    assert state_violation(trace, trace.violation) == "n1 ends with exit 1: short record"


def test_a_crash_report_is_quoted_by_its_signal_and_not_by_its_statistics():
    trace = run(["n1> "], "crash", "see above", "SIGSEGV@server")
    log = "crashed by signal: 11", "unexpected_error_replies:0"
    trace = replace(trace, entries=(Entry("n1!clock#1", log=log),))
    assert state_violation(trace, trace.violation) == f"n1 ends with SIGSEGV: {log[0]}"


@pytest.mark.parametrize(("log", "is_race"), [((), True), (("n1 add(1) ok",), False)])
def test_the_clients_of_a_workload_are_not_the_cause(log, is_race):
    frames = [{"file": "target.py", "line": 3, "function": "add"}]
    extra = {"locations": [{"kind": "sent", "node": "client", "task": "", "frames": frames}]}
    entries = [Entry("client!clock#1", log=log)]
    for number, (sender, verb) in enumerate([(1, "GET"), (2, "GET"), (1, "SET"), (2, "SET")], 1):
        cause = f"n1>client:reply#{number - 2}" if verb == "SET" else f"client!timer{sender}#1"
        request = f"client>n1:{verb}#{number}"
        entries.append(Entry(request, cause=cause, msg=[verb, "key"], extra=extra))
        entries.append(Entry(f"n1>client:reply#{number}", cause=request, msg="1"))
    trace = replace(run(["n1> "] * len(entries)), entries=tuple(entries))
    assert bool(find_sites(trace).sites) is is_race


def test_a_rare_line_is_told_and_stays_text():
    hostile = "dropped \x1b]0;x\x07 <script>é"
    chart = chart_of(run(["n2> became leader <script>", "ext:crash(n3)", f"n1> {hostile}"]))
    assert f"n1 logs: {hostile}" in [event.text for event in tell_story(chart)]
    for row in *ChartDrawing(chart, 80, plain=True).list_rows(1), *format_story(chart, 80, 9, True):
        assert row.text.isascii() and row.text.isprintable()
    assert "script" not in {
        element.tag for element in ElementTree.fromstring(draw_chart(chart)).iter()
    }


@pytest.mark.parametrize(
    ("basis", "file", "is_shown"),
    [
        ("unusual", "raft.py", True),
        ("unusual", "grpc/_server.py", False),
        ("answered", "raft.py", False),
        ("tested", "raft.py", False),
    ],
)
def test_a_lead_must_earn_its_place(basis, file, is_shown):
    lead = DecidingStep(1, "", basis, "", "n1", (SourceLine(file, 1),), is_exact=True)
    assert has_earned_place(lead) == is_shown


@pytest.mark.parametrize(
    ("between", "name"),
    [
        ([], "n1 (leader)"),
        (["ext:pause(n1)", "ext:resume(n1)", "n1> stepping down"], "n1 (last known leader)"),
    ],
)
def test_a_leader_is_only_the_last_known_one_after_a_fault(between, name):
    trace = run(["n1> became leader", *between, "ext:crash(n1)", "n2> idle"])
    assert f"{name} crashes" in [event.text for event in tell_story(chart_of(trace))]


@pytest.mark.parametrize(("pauses", "is_whole"), [(30, True), (60, False)])
def test_a_minimized_run_that_is_hardly_reduced_does_not_fill_the_terminal(pauses, is_whole):
    steps = [f"ext:{word}(n{at % 3 + 1})" for at in range(pauses) for word in ("pause", "resume")]
    events = tell_story(chart_of(run(steps)))
    kept, omission = shorten_story(events, 10)
    assert (kept == events, not omission) == (is_whole, is_whole)
    assert is_whole or len(kept) <= 10
