"""Questions about a large table, answered in time from samples, with an error that is true.

    demi fuzz blinkdb --bug half-refreshed
    demi explore blinkdb --any-order       new rows, a new sample and a question, in every order

The question is always how many rows of a stratum are hits.  Each stratum has a random sample, half of it on
each of two machines.  An answer says "between so many and so many, in 95 of 100 cases".  It counts only
halves of the same sample; if one is late or lost, the sample is smaller and the answer wider; and every row
that came after the sample may be a hit.

After Agarwal et al., "BlinkDB: queries with bounded errors and bounded response times on very large data",
EuroSys 2013.  A run here stands for every sample that could have been drawn: what a machine keeps is how
its half came about, and the part of all samples for which an answer holds is counted exactly.  Not here:
which samples are worth their room, and how long a question takes.
"""

from __future__ import annotations

from collections import Counter
from functools import lru_cache
from math import comb
from typing import Any, NamedTuple

from demi.authoring.faults import input as put
from demi.authoring.nodes import actors
from demi.core.invariant import View
from demi.core.target import Bug
from demi.interpose.actors.node import Context, Node

MACHINES = ("m1", "m2")
STRATA = {"rare": (40, 10), "common": (160, 80)}
"""The initial number of rows in each stratum, and how many of them match the query."""
MORE = 40
"""How many rows one insert adds."""
SURE = 95
"""The confidence level of an answer, in percent."""


class Half(NamedTuple):
    """One machine's half of the `nth` sample: `size` rows out of `rows`. Only invariants read `hits`."""

    nth: int
    rows: int
    hits: int
    size: int


class Keep(NamedTuple):
    """A message that gives a machine its half of a new sample."""

    stratum: str
    half: Half


class Ask(NamedTuple):
    """A query for a machine's half of a stratum's sample."""

    question: int
    stratum: str


class Have(NamedTuple):
    """A machine's response to a query: its half of the sample, or None if a crash has lost it."""

    question: int
    half: Half | None


class Rows(NamedTuple):
    """An insert of new rows into a stratum, which either all match the query or all do not."""

    stratum: str
    hits: bool


class Answer(NamedTuple):
    """The basis of one approximate answer.

    Attributes:
        halves: The sample halves that were counted.
        size: The sample size that the answer assumed.
        later: How many rows were inserted after the sample.
        least, most: The true number of matches when the query arrived and when it was answered.
    """

    stratum: str
    halves: tuple[Half, ...]
    size: int
    later: int
    least: int
    most: int


@lru_cache(maxsize=100_000)
def chances(rows: int, hits: int, size: int) -> tuple[int, ...]:
    """Count the possible samples of this size that contain 0, 1, 2... matching rows."""
    return tuple(comb(hits, seen) * comb(rows - hits, size - seen) for seen in range(size + 1))


@lru_cache(maxsize=10_000)
def between(rows: int, size: int, seen: int) -> tuple[int, int]:
    """Return the 95% confidence interval for the matching rows, if a sample of `size` has `seen` matches.

    It excludes each number for which so few, or so many, matches occur in at most 1 of 40 samples.
    """
    all_ = comb(rows, size)
    fitting = [
        hits
        for hits in range(rows + 1)
        if 200 * sum(chances(rows, hits, size)[: seen + 1]) > (100 - SURE) * all_
        and 200 * sum(chances(rows, hits, size)[seen:]) > (100 - SURE) * all_
    ]
    return fitting[0], fitting[-1]


@lru_cache(maxsize=10_000)
def holds(answer: Answer) -> float:
    """Return the percentage of possible samples for which the answer's interval contains the true count."""
    if not answer.halves:
        return 100.0  # it says "between none and all"
    newest = max(answer.halves)
    samples = Counter(dict.fromkeys(answer.halves, 0))
    for half in answer.halves:
        samples[half] += half.size
    seen = Counter({0: 1})
    for half, size in samples.items():
        seen = _convolve(seen, chances(half.rows, half.hits, size))
    right = sum(
        count
        for hits, count in seen.items()
        for low, high in [between(newest.rows, answer.size, hits)]
        if low <= answer.most and high + answer.later >= answer.least
    )
    return 100 * right / seen.total()


def _convolve(seen: Counter[int], more: tuple[int, ...]) -> Counter[int]:
    """Combine the distributions of matches of two independent samples."""
    both: Counter[int] = Counter()
    for hits, count in seen.items():
        for others, its in enumerate(more):
            both[hits + others] += count * its
    return both


class Head(Node):
    """The coordinator, which owns the table and answers one query at a time.

    Attributes:
        one_sample: Whether it avoids mixing halves of different samples.
        shrinks: Whether it reduces the sample size when a half is missing.
        widens: Whether it allows for rows inserted after the sample.
        in_time: Whether it answers at a deadline, even without the last half.
    """

    def __init__(
        self, strata: int, sample: int, one_sample: bool, shrinks: bool, widens: bool, in_time: bool
    ) -> None:
        """Create the table with the first `strata` strata, each sampled with `sample` rows. The class
        describes the flags.
        """
        self.sample = sample
        self.one_sample, self.shrinks, self.widens, self.in_time = (
            one_sample,
            shrinks,
            widens,
            in_time,
        )
        self.table = dict([*STRATA.items()][:strata])
        self.samples = dict.fromkeys(self.table, 1)
        self.questions = 0
        self.asked: tuple[str, int] | None = None  # about which stratum, and its hits then
        self.halves: dict[str, Half | None] = {}
        self.answers: tuple[Answer, ...] = ()

    def on_message(self, ctx: Context, sender: str, msg: Any) -> None:
        """Handle a machine's response, an insert, a refresh or a new query."""
        if isinstance(msg, Have):
            if self.asked and msg.question == self.questions:
                self.halves = {**self.halves, sender: msg.half}
                if len(self.halves) == len(MACHINES):
                    ctx.cancel_timer("deadline")
                    self.answer()
        elif isinstance(msg, Rows):
            if msg.stratum in self.table:
                rows, hits = self.table[msg.stratum]
                self.table[msg.stratum] = rows + MORE, hits + MORE * msg.hits
        elif msg[0] == "refresh" and msg[1] in self.table:
            self.refresh(ctx, msg[1])
        elif msg[0] == "question" and msg[1] in self.table and not self.asked:
            self.ask(ctx, msg[1])

    def refresh(self, ctx: Context, stratum: str) -> None:
        """Draw a new sample of a stratum, and send it to the first machine."""
        self.samples[stratum] += 1
        half = Half(self.samples[stratum], *self.table[stratum], self.sample // 2)
        ctx.send(MACHINES[0], Keep(stratum, half))

    def ask(self, ctx: Context, stratum: str) -> None:
        """Start a query by asking every machine for its half of the sample."""
        self.questions += 1
        self.asked, self.halves = (stratum, self.table[stratum][1]), {}
        for machine in MACHINES:
            ctx.send(machine, Ask(self.questions, stratum))
        if self.in_time:
            ctx.set_timer("deadline", after=1.0)

    def on_timer(self, ctx: Context, name: str) -> None:
        """Answer the open query at its deadline, from those halves of the sample that have arrived."""
        self.answer()

    def answer(self) -> None:
        """Finish the open query, and record its answer."""
        assert self.asked
        stratum, least = self.asked
        self.asked = None
        halves = tuple(sorted(half for half in self.halves.values() if half))
        if self.one_sample:
            halves = tuple(half for half in halves if half.nth == halves[-1].nth)
        size = self.sample // 2 * (len(halves) if self.shrinks else len(MACHINES))
        rows, hits = self.table[stratum]
        later = rows - halves[-1].rows if halves and self.widens else 0
        self.answers = (*self.answers, Answer(stratum, halves, size, later, least, hits))


class Machine(Node):
    """A worker that keeps sample halves in memory. The first one forwards new samples to the second."""

    def __init__(self, sample: int) -> None:
        """Start with this machine's half of the first sample of each stratum. A whole sample has `sample`
        rows.
        """
        self.halves = {
            stratum: Half(1, rows, hits, sample // 2) for stratum, (rows, hits) in STRATA.items()
        }

    def on_restart(self, ctx: Context) -> None:
        """Lose all samples in a crash."""
        self.halves = {}

    def on_message(self, ctx: Context, sender: str, msg: Any) -> None:
        """Store a new sample half, or respond to a query with the stored one."""
        if isinstance(msg, Keep):
            self.halves = {**self.halves, msg.stratum: msg.half}
            if ctx.name != MACHINES[-1]:
                ctx.send(MACHINES[-1], msg)
        else:
            ctx.send(sender, Have(msg.question, self.halves.get(msg.stratum)))


blinkdb = actors(
    "blinkdb",
    {"head": Head, **dict.fromkeys(MACHINES, Machine)},
    settings={
        "strata": 2,
        "sample": 20,
        "one_sample": True,
        "shrinks": True,
        "widens": True,
        "in_time": True,
    },
    allowed={"strata": range(1, len(STRATA) + 1), "sample": range(2, 41, 2)},
    bugs=[
        Bug(
            "half-refreshed",
            "halves of two samples are counted as one",
            {"one_sample": False},
            "error_is_true",
        ),
        Bug(
            "lost-is-zero",
            "a missing half of a sample counts as one without matches",
            {"shrinks": False},
            "error_is_true",
        ),
        Bug(
            "new-rows-forgotten",
            "rows inserted after the sample are ignored",
            {"widens": False},
            "error_is_true",
        ),
        Bug(
            "waits-for-all",
            "a query is never answered if a half of the sample is missing",
            {"in_time": False},
            "answered",
        ),
    ],
    prefix=[
        put("head", "insert", {"stratum": "rare", "hits": True}),
        put("head", "refresh", {"stratum": "rare"}),
        put("head", "question", {"stratum": "rare"}),
    ],
    items=(0, 5),
    spacing=(0, 3),
)
blinkdb.fault("crash", *MACHINES, weight=0.5)


@blinkdb.input("head", weight=2.0, stratum=list(STRATA))
def question(stratum: str) -> tuple[str, str]:
    """Ask how many rows of a stratum match."""
    return "question", stratum


@blinkdb.input("head", stratum=list(STRATA), hits=[True, False])
def insert(stratum: str, hits: bool) -> Rows:
    """Insert rows into a stratum."""
    return Rows(stratum, hits)


@blinkdb.input("head", stratum=list(STRATA))
def refresh(stratum: str) -> tuple[str, str]:
    """Draw a new sample of a stratum."""
    return "refresh", stratum


@blinkdb.invariant
def error_is_true(view: View) -> str | None:
    """An answer holds in 95 of 100 cases, over all samples that could have been drawn."""
    for answer in view["head"].answers:
        cases = holds(answer)
        if cases < SURE:
            return f"an answer about {answer.stratum} rows holds in {cases:.0f} of 100 cases, not in {SURE}"
    return None


@blinkdb.quiescence
def answered(view: View) -> str | None:
    """Every question has an answer, whatever fails."""
    if view["head"].asked:
        return f"question {view['head'].questions} has no answer"
    return None
