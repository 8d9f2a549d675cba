"""Small systems of research papers: each named bug is found and minimized, and without it nothing breaks."""

from __future__ import annotations

import csv
from collections import Counter
from math import comb
from typing import Any

import papers
import pytest
from connectivity import cases, connected, outcomes
from marks import one_in

import demi
from demi.authoring.builder import TargetBuilder
from demi.core.errors import TargetError
from demi.targets.networks.blinkdb import between, chances
from demi.targets.networks.ddc import GRAPHS
from demi.targets.networks.ftmb import ftmb
from demi.targets.networks.maglev import populate
from demi.targets.networks.packets import packets
from demi.targets.networks.secret_routes import learned

BUILDERS = papers.BUILDERS
BUGS = {  # fingerprint, events of the minimized run, inputs among them
    ("maglev", "unsorted"): ("affinity", 7, 3),
    ("maglev", "no-connection-table"): ("affinity", 7, 3),
    ("maglev", "table-size-not-prime"): ("served", 0, 0),
    ("maglev", "both-at-once"): ("affinity", 8, 4),
    ("e2", "rule-before-exception"): ("affinity", 11, 3),
    ("e2", "no-mark"): ("affinity", 10, 3),
    ("e2", "idle-timeout"): ("affinity", 13, 3),
    ("ftmb", "early-release"): ("same_port", 10, 3),
    ("ftmb", "replay-order"): ("same_port", 11, 3),
    ("ftmb", "own-thread-only"): ("same_port", 12, 3),
    ("ftmb", "missing-dependency"): ("same_port", 12, 3),
    ("ftmb", "snapshot-torn"): ("same_port", 14, 4),
    ("drizzle", "late-registration"): ("done", 10, 0),
    ("drizzle", "stale-location"): ("done", 14, 1),
    ("drizzle", "double-activation"): ("exact", 10, 1),
    ("bazaar", "withdrawn-by-word"): ("sold_once", 12, 3),
    ("bazaar", "one-copy"): ("sold_once", 6, 2),
    ("bazaar", "pays-first"): ("paid_for_delivery", 5, 1),
    ("secret_routes", "used-twice"): ("secret", 11, 1),
    ("secret_routes", "opened-too-early"): ("secret", 4, 0),
    ("secret_routes", "rounds-mixed"): ("as_computed_plainly", 21, 1),
    ("blinkdb", "half-refreshed"): ("error_is_true", 8, 3),
    ("blinkdb", "lost-is-zero"): ("error_is_true", 7, 2),
    ("blinkdb", "new-rows-forgotten"): ("error_is_true", 5, 2),
    ("blinkdb", "waits-for-all"): ("answered", 6, 3),
    ("bess", "moves-at-once"): ("in_order", 7, 3),
    ("bess", "mark-turns-early"): ("in_order", 9, 3),
    ("bess", "half-sent"): ("all_accounted", 14, 4),
    ("bess", "half-counted"): ("fair_shares", 12, 4),
    ("carrier", "no-mark"): ("served", 8, 2),
    ("carrier", "rule-before-function"): ("served", 5, 2),
    ("carrier", "replaced-in-place"): ("own_packets", 4, 2),
}
SECONDS = {("secret_routes", "rounds-mixed")}
"""These take seconds."""


def test_each_named_bug_has_its_run() -> None:
    assert list(BUGS) == [(name, bug) for name, one in BUILDERS.items() for bug in one.target.bugs]


def test_the_document_has_these_numbers() -> None:
    """`python benchmarks/networks/papers.py` writes its table."""
    rows = [papers.row(*known, events, inputs) for known, (_, events, inputs) in BUGS.items()]
    with papers.TABLE.open(newline="") as file:
        assert [*csv.reader(file)] == [papers.HEAD, *rows]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("name", "bug"),
    [
        *one_in(3, [one for one in BUGS if one not in SECONDS]),
        *(pytest.param(*one, marks=pytest.mark.slow) for one in SECONDS),
    ],
)
def test_each_bug_is_found_and_minimized(name: str, bug: str) -> None:
    assert papers.smallest(BUILDERS[name], bug) == BUGS[name, bug]


@pytest.mark.parametrize("runs", [40, pytest.param(300, marks=pytest.mark.soak)])
@pytest.mark.parametrize("builder", [*BUILDERS.values(), packets], ids=lambda one: one.name)
def test_without_a_bug_nothing_breaks(builder: TargetBuilder, runs: int) -> None:
    assert not demi.fuzz(builder, runs=runs, seed=1)


def test_a_packet_that_was_given_away_cannot_be_changed() -> None:
    found = demi.fuzz(packets, bug="use-after-send", runs=30, seed=1)
    ended, why = found.impossible
    assert ended == 10 and not found.violations
    assert "count changed a message after sending it to log" in why


@pytest.mark.slow
@pytest.mark.parametrize(
    ("bug", "snapshots", "states"),
    [
        ("", 0, 2726),
        pytest.param("", 1, 19992, marks=pytest.mark.slow),
        pytest.param("snapshot-torn", 1, 0, marks=pytest.mark.slow),
        *(pytest.param(bug, 0, 0, marks=pytest.mark.slow) for bug in [*ftmb.target.bugs][:4]),
    ],
)
def test_two_packets_and_a_takeover_in_every_order(bug: str, snapshots: int, states: int) -> None:
    """Breadth first: no run with these inputs is shorter than what the minimizer left."""
    flows = [demi.input("input", "packet", {"flow": flow}) for flow in "ab"]
    taken = [demi.input("master", "snapshot")] * snapshots
    inputs = [*flows, *taken, demi.input("backup", "takeover")]
    found = demi.explore(ftmb, inputs=inputs, bug=bug, algorithm="stateful", minimize=False)
    if bug:
        assert len(found.violations[0].run) == BUGS["ftmb", bug][1]
    else:
        assert found.complete and found.states == states


@pytest.mark.slow_after(1)
@pytest.mark.parametrize(
    ("name", "settings", "states"),
    [
        ("bess", {}, 222),
        ("blinkdb", {"strata": 1}, 732),
        ("bazaar", {"copies": 1}, 284),
        ("carrier", {"addresses": 1}, 245),
        pytest.param("secret_routes", {}, 8008, marks=pytest.mark.slow),
    ],
)
def test_the_smallest_size_is_right_in_every_order(
    name: str, settings: dict[str, Any], states: int
) -> None:
    first = BUILDERS[name].target.profile({}).prefix
    found = demi.explore(BUILDERS[name], inputs=first, settings=settings, algorithm="stateful")
    assert found.complete and found.states == states and not found.violations


def test_what_a_sample_says_is_right_in_95_of_100_cases() -> None:
    """Each number of hits that 40 rows can have, over all samples of 10 of them."""
    for hits in range(41):
        right = sum(
            count
            for seen, count in enumerate(chances(40, hits, 10))
            if between(40, 10, seen)[0] <= hits <= between(40, 10, seen)[1]
        )
        assert 95 * comb(40, 10) <= 100 * right


@pytest.mark.parametrize(
    ("seen", "known"),
    [
        (("a1+r",), ()),  # one coin hides one policy
        (("a1+r", "r"), ("a1",)),
        (("a1+r", "b1+r"), ("a1+b1",)),  # and not two
        (("a1*r",), ("a1*r",)),  # 1 only if the policy is 1
        (("a1*r+s", "r"), ()),
    ],
)
def test_what_is_learned(seen: tuple[str, ...], known: tuple[str, ...]) -> None:
    assert learned(seen) == known


@pytest.mark.slow
def test_tables_are_balanced_and_change_little() -> None:
    servers = [f"s{number}" for number in range(100)]
    before, after = populate(servers, 65537), populate(servers[1:], 65537)
    shares = Counter(before)
    assert (min(shares.values()), max(shares.values())) == (655, 656)
    moved = sum(one != other for one, other in zip(before, after, strict=True))
    assert (moved, shares["s0"]) == (999, 656)  # all entries of s0 must move, and 343 others do


LOOP = "arrive/livelock"


@pytest.mark.slow
@pytest.mark.parametrize(
    ("bug", "circle"),
    [("", 0), ("no-bounce", 15), pytest.param("no-sequence", 110, marks=pytest.mark.slow)],
)
def test_one_packet_arrives_whatever_fails(bug: str, circle: int) -> None:
    assert outcomes(cases(1), bug) == Counter({"": 424 - circle, LOOP: circle})


@pytest.mark.slow
@pytest.mark.parametrize(
    ("bug", "setting", "two", "three"),
    [
        ("", {}, 0, 0),
        ("no-bounce", {}, 33, 10),
        ("no-sequence", {}, 266, 74),
        ("", {"network": "bag"}, 12, 6),
        ("", {"partial": False}, 0, 0),
    ],
)
@pytest.mark.parametrize("stride", [13, pytest.param(1, marks=pytest.mark.soak)])
def test_packets_do_not_disturb_each_other_unless_one_overtakes(
    stride: int, bug: str, setting: dict[str, Any], two: int, three: int
) -> None:
    """two, three: cases that break with so many packets.  Order on a link matters: one bit cannot tell."""
    failures = 0
    for count, total, broken in ((2, 822, two), (3, 252, three)):
        among = ({**case, **setting} for case in list(cases(count))[::stride])
        ends = outcomes(among, bug)
        if stride == 1:
            assert (ends.total(), ends.total() - ends[""]) == (total, broken)
        failures += ends.total() - ends[""]
        assert all(end.startswith(("crash/Assert", LOOP)) for end in ends if end)
    assert bool(failures) == bool(two + three)


@pytest.mark.slow
def test_with_full_reversal_packets_arrive_too() -> None:
    small = (case for case in cases(1) if case["graph"] in ("ring4", "diamond"))
    among = ({**case, "partial": False} for case in small)
    assert outcomes(among) == Counter({"": 83})


@pytest.mark.slow
def test_a_link_may_fail_at_any_time_and_its_ends_notice_one_after_the_other() -> None:
    """What was sent over it at that moment is lost; nothing else is, and nothing circles."""
    among = [
        {"graph": graph, "failed": "", "later": link, "packets": begin}
        for graph in ("triangle", "ring4", "diamond")
        for link in GRAPHS[graph].split()
        for begin in connected(graph, (link,))
    ]
    assert outcomes(among) == Counter({"": 33})


@pytest.mark.parametrize(
    ("setting", "said"), [({"packets": "9"}, "no switch '9'"), ({"later": "77"}, "no link '77'")]
)
def test_a_case_that_the_graph_does_not_have_is_refused(setting: dict[str, str], said: str) -> None:
    """A search that begins without packets would find nothing wrong."""
    with pytest.raises(TargetError, match=said):
        outcomes([setting])
