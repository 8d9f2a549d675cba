"""What happened in the runs of a hunt, and what never did; and how many different runs there were.

"Not found" is worth what the runs did, so a sample of them is observed closely.  It is
chosen by the numbers of the runs, so it is the same for any number of workers, and it thins out: the first 16
runs, then 8 runs of each doubling.

Coverage counts classes of runs and states of nodes: each step touches one node, so the sequence of events
at each node tells a run from every run that is not equivalent to it (Mazurkiewicz 1977).  Its hashes are
Python's, equal within one hunt, and decide nothing.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Any, NamedTuple
from zlib import crc32

from demi.core.calls import status_of
from demi.core.events import (
    FIRST_EXTERNAL,
    INPUT_RAISED_PREFIX,
    INTERRUPT,
    THREAD_STOPPED_PREFIX,
    TIME_PASSES,
    Event,
    External,
    Item,
    Kind,
    Program,
    Wait,
)
from demi.core.invariant import Conditional, View
from demi.core.world import (
    BY_INPUT,
    BY_STATE,
    Reply,
    RunDiagnostics,
    Step,
    World,
    calls_of,
    diagnostics_of,
)
from demi.fuzzer.coverage import AbstractStates
from demi.history.invariants import history_of
from demi.history.operations import FAIL, INFO, OK, ClientEvent, pair
from demi.interpose.network.faults import PAUSES
from demi.interpose.network.model import is_continuation
from demi.scheduler.candidate import unnumbered
from demi.scheduler.execute import Subject

DENSE_BITS = 4  # runs 0..15 are all in the sample

SPARSE_BITS = 2  # of these the kinds of states are counted: runs 0..3, then 2 of each doubling

RECENT = 5  # the last runs in which kinds are counted: behind 100 runs, they are the last 80 %

LINES_MAX = 1000  # different log lines that are counted

BLIND_RUNS = 8  # before these, nothing is said of what runs cannot show

REFUSALS_MIN = 8  # of an operation that may succeed another time; fewer may be chance

START_SECONDS = 30  # are proposed for a server that needs time

ANSWERS_MAX = 20  # different ones that are counted in a run

SAID_MAX = 200  # characters of a line that a server said

BAD_STATUS = 400

INPUT, FAULT, MESSAGE, TIMER = "input", "fault", "message", "timer"

_BITS = 0xFFFFFFFF

_NUMBER = re.compile(r"0x[0-9a-f]+|\d+|#")

What = tuple[str, str]

"""(input, fault, message or timer; its name)"""


def in_sample(number: int, bits: int = DENSE_BITS) -> bool:
    """Is run `number` looked at closely?"""
    return number % (1 << max(0, number.bit_length() - bits)) == 0


class Inconclusive(NamedTuple):
    """Why runs can show nothing, and what to do about it."""

    why: str
    remedy: str
    server_may_be_slow: bool = False
    """True if a server never responded, so that longer runs could help."""


HINT_INSPECT_RUN = "look at one run, and mend the inputs or the services first"

HINT_QUERY_SERVER = "ask the server by hand, started as in the target"

WAIT = (
    f"if it needs time first, a target in Python takes prefix=[demi.Wait(seconds={START_SECONDS})]"
)

LISTEN = "let it listen at 0.0.0.0"

HINT_FIX_INPUT = "mend this input, or give it the data that it needs"

LOG_IN = "--login NAME:PASSWORD, of a user that may do this"

REFUSED = "no request succeeded"

NONDETERMINISTIC_RESPONSES = "the same requests in the same order get other answers"


@dataclass(slots=True)
class RunStats:
    """What happened in `runs` runs.

    possible: how often something was offered (inputs, faults), sent (messages) or armed (timers).
    happened: how often it then happened.  logged: lines of the program with how often they came, those that
    differ in numbers only counted as one; see `Said`.  vacuous: invariants that say when they apply -> in
    how many runs that was never so.  states: kinds of states -> the first run that showed one, see `Kinds`.
    silent: services that had no state to show -> in how many runs.
    owed: obligations that were open when a run ended without a violation -> in how many.
    restless: runs in which all properties are about a system at rest, which it never was.
    chose: runs in which two events were possible at once.  ways: digests of the others -> how many; two of
    them are enough.  answers: what clients from outside got, `404 GET /items`, "" for nothing -> how often.
    words: what was said last where no request was carried out -> in how many runs.
    failed: inputs that raised.  empty: why a run that tried all orders of its requests says nothing -> how
    many did.  replies: what programs answered to operations -> how often.  out_of_reach: who was asked where
    it listens for its own node alone -> in how many runs.  waited: seconds of the prefix, in runs with
    `words`.
    """

    runs: int = 0
    possible: dict[What, int] = field(default_factory=dict)
    happened: dict[What, int] = field(default_factory=dict)
    logged: dict[str, int] = field(default_factory=dict)
    vacuous: dict[str, int] = field(default_factory=dict)
    states: dict[int, int] = field(default_factory=dict)
    silent: dict[str, int] = field(default_factory=dict)
    owed: dict[str, int] = field(default_factory=dict)
    restless: int = 0
    chose: int = 0
    ways: dict[int, int] = field(default_factory=dict)
    answers: dict[str, int] = field(default_factory=dict)
    failed: int = 0
    empty: dict[str, int] = field(default_factory=dict)
    words: dict[str, int] = field(default_factory=dict)
    replies: dict[Reply, int] = field(default_factory=dict)
    out_of_reach: dict[str, int] = field(default_factory=dict)
    waited: float = 0
    funnel: dict[str, int] = field(default_factory=dict)
    """How far the operations of a web application came; see `demi/webapp/funnel.py` for the keys."""

    @property
    def blind(self) -> Inconclusive | None:
        """Why more runs like these would show nothing; None where they may."""
        if self.empty and sum(self.empty.values()) == self.runs:
            if NONDETERMINISTIC_RESPONSES in self.empty:
                return Inconclusive(
                    NONDETERMINISTIC_RESPONSES,
                    "let answers depend on the requests alone, not on chance or time",
                )
            unknown = all(status_of(one) in (401, 403) for one in self.answers)
            return Inconclusive(self.unanswered, LOG_IN if unknown else HINT_INSPECT_RUN)
        if self.mistaken:
            return Inconclusive(self.mistaken, HINT_FIX_INPUT)
        if self.out_of_reach and self.unanswered:
            return Inconclusive(self.unanswered, LISTEN)
        if self.out_of_reach and self._all_failed():
            return Inconclusive(f"{_most(self.out_of_reach)}, and every input failed", LISTEN)
        if self.words and self.unanswered:
            tried = f"a wait of {self.waited:g} s at the beginning did not help"
            remedy = f"{HINT_QUERY_SERVER}; {WAIT if self.waited < START_SECONDS else tried}"
            return Inconclusive(self.unanswered, remedy, server_may_be_slow=True)
        if self.runs < BLIND_RUNS:
            return None
        if not self.chose and len(self.ways) == 1:
            why = "there is only one run: nothing in it is ever a choice, and nothing is drawn"
            return Inconclusive(
                why, "give the target inputs (@target.input), faults=[...] or more nodes"
            )
        if self.restless == self.runs:
            why = f"nothing was judged, as the system never comes to rest{self._ticks()}"
            remedy = "check after every step instead (@target.invariant); more steps do not help"
            return Inconclusive(why, remedy)
        if self.unanswered:
            return Inconclusive(self.unanswered, HINT_INSPECT_RUN)
        if self._all_failed():
            return Inconclusive(
                f"every input failed: {_most(self.logged, INPUT_RAISED_PREFIX)}", HINT_INSPECT_RUN
            )
        return None

    def _all_failed(self) -> bool:
        """Did every input raise?"""
        return bool(self.failed) and not self.answers and self.failed >= self.requests()

    @property
    def refusals(self) -> dict[str, tuple[int, Reply]]:
        """Operations that never ended well -> (how often they were refused, the refusal that says most)."""
        well = {one.operation for one in self.replies if one.well}
        found: dict[str, tuple[int, Reply]] = {}
        for one in sorted(self.replies, key=lambda r: (r.cause == BY_INPUT, self.replies[r], r)):
            if one.operation not in well:
                before, _ = found.get(one.operation, (0, one))
                found[one.operation] = before + self.replies[one], one
        return dict(sorted(found.items()))

    @property
    def mistaken(self) -> str:
        """An operation that is meant to succeed and never did, and not by chance; with what it was told."""
        found = [
            (one.cause != BY_INPUT, f"{name} never ended well, so it was not tested: {one.why}")
            for name, (often, one) in self.refusals.items()
            if one.cause == BY_INPUT or (one.cause == BY_STATE and often >= REFUSALS_MIN)
        ]
        return min(found)[1] if found else ""

    @property
    def unanswered(self) -> str:
        """What clients from outside got, where not one request was carried out."""
        asked, bad = sum(self.answers.values()), [one for one in self.answers if not _is_well(one)]
        if not bad or len(bad) < len(self.answers):
            return ""
        most = max(bad, key=lambda one: (self.answers[one], one))
        often = f"{self.answers[most]} of {asked} got {most or 'no answer at all'}"
        if self.out_of_reach:
            return f"{_most(self.out_of_reach)}, and no request was answered well: {often}"
        said = _most(self.words)
        return f"no request was answered well: {often}{'; ' * bool(said)}{said}"

    def requests(self) -> int:
        """How many inputs of the program happened."""
        from demi.interpose.network.service_faults import SERVICE
        from demi.machine.disk import CRASHES
        from demi.machine.synced import DISK_FAULTS  # only where inputs fail

        faults = {*CRASHES, *DISK_FAULTS, *SERVICE, *PAUSES, INTERRUPT, TIME_PASSES, "skew"}
        return sum(
            count
            for (kind, name), count in self.happened.items()
            if kind == INPUT and name not in faults
        )

    def faults(self) -> int:
        """How many faults, and what ends them; an interruption only decides an order."""
        return self.inputs - self.requests() - self.happened.get((INPUT, INTERRUPT), 0)

    def _ticks(self) -> str:
        """Which timers keep a system awake."""
        fired = {name: count for (kind, name), count in self.happened.items() if kind == TIMER}
        most = max(fired, key=lambda name: (fired[name], name), default="")
        return f": {most} fires {fired[most] // self.runs} times in a run" if most else ""

    @property
    def newest(self) -> int:
        """The last run that showed a kind of state for the first time; -1 for none."""
        return max(self.states.values(), default=-1)

    def fresh(self, runs: int) -> tuple[int, int]:
        """In how many of `runs` runs kinds of states were counted, and how many of the last had a new one.

        The last new one alone says nothing of the runs to come: few are counted, and far apart.
        """
        counted = [0]
        while (last := counted[-1]) < runs:
            counted.append(last + (1 << max(0, last.bit_length() - SPARSE_BITS)))
        counted.pop()
        return len(counted), len({*counted[-RECENT:]} & {*self.states.values()})

    @property
    def inputs(self) -> int:
        """How many inputs and faults happened."""
        return sum(count for (kind, _), count in self.happened.items() if kind in (INPUT, FAULT))

    @property
    def never(self) -> tuple[str, ...]:
        """`message Vote`, `timer lease`, ...: what was possible and happened in no run.

        A second thread of one name (`worker.2`) says nothing that the first does not.
        """
        return tuple(
            f"{kind} {label}"
            for kind, label in sorted(self.possible)
            if (kind, label) not in self.happened
            and ((first := unnumbered(label)) == label or (kind, first) not in self.possible)
        )

    @property
    def never_applied(self) -> tuple[str, ...]:
        """Invariants that had nothing to judge in any run."""
        return tuple(sorted(name for name, runs in self.vacuous.items() if runs == self.runs))

    @property
    def never_shown(self) -> tuple[str, ...]:
        """Services of which invariants saw nothing in any run."""
        return tuple(sorted(name for name, runs in self.silent.items() if runs == self.runs))

    def add(self, other: RunStats) -> None:
        """Put the runs of both together."""
        self.runs += other.runs
        self.restless += other.restless
        self.chose += other.chose
        self.failed += other.failed
        self.waited = max(self.waited, other.waited)
        for way, count in other.ways.items():
            if way in self.ways or len(self.ways) < 2:
                self.ways[way] = self.ways.get(way, 0) + count
        for mine, theirs in (
            (self.possible, other.possible), (self.happened, other.happened),
            (self.vacuous, other.vacuous), (self.silent, other.silent),
            (self.owed, other.owed), (self.answers, other.answers), (self.empty, other.empty),
            (self.words, other.words), (self.replies, other.replies),
            (self.out_of_reach, other.out_of_reach), (self.funnel, other.funnel),
        ):  # fmt: skip
            _add(mine, theirs)
        for state, first in other.states.items():
            self.states[state] = min(first, self.states.get(state, first))
        said = LogLineCounter(self.logged)
        for line, count in other.logged.items():
            said.add(line, count)

    def as_data(self) -> dict[str, Any]:
        """For NDJSON."""

        def named(counts: dict[What, int]) -> dict[str, int]:
            return {" ".join(what): counts[what] for what in sorted(counts)}

        return {
            "runs": self.runs, "inputs": self.inputs, "possible": named(self.possible),
            "happened": named(self.happened), "never": list(self.never),
            "never_applied": list(self.never_applied),
            "never_shown": list(self.never_shown), "owed": self.owed, "logged": self.logged,
            "states": len(self.states), "newest": self.newest,
        }  # fmt: skip


class LogLineCounter:
    """Counts lines of the program in `counts`; those that differ in numbers only as one, with # for these."""

    def __init__(self, counts: dict[str, int]) -> None:
        self._counts = counts
        self._known = {_NUMBER.sub("0", line): line for line in counts}

    def add(self, line: str, count: int = 1) -> None:
        """It came so many times more."""
        same = self._known.get(kind := _NUMBER.sub("0", line))
        if same is None:
            if len(self._counts) >= LINES_MAX:
                return
            same = self._known[kind] = line
        elif same != line:
            numbers = iter(_NUMBER.findall(line))
            both = _NUMBER.sub(lambda one: one[0] if one[0] == next(numbers) else "#", same)
            count += self._counts.pop(same)
            same = self._known[kind] = both
        self._counts[same] = self._counts.get(same, 0) + count


def _is_well(answer: str) -> bool:
    """Is it an answer to a request that was carried out?"""
    return 0 < status_of(answer) < BAD_STATUS


def _most(logged: Mapping[str, int], beginning: str = "") -> str:
    """The commonest line that begins so."""
    lines = [line for line in logged if line.startswith(beginning)]
    return max(lines, key=lambda line: (logged[line], line), default=beginning.strip())


def _add(mine: dict[Any, int], theirs: dict[Any, int]) -> None:
    for key, count in theirs.items():
        mine[key] = mine.get(key, 0) + count


def combined(runs: Iterable[RunStats]) -> RunStats:
    """The sum of several runs."""
    whole = RunStats()
    for one in runs:
        whole.add(one)
    return whole


class ActivityWatch:
    """An Observer of one run; `activity` is what happened in it.  number: of the run."""

    def __init__(self, subject: Subject, program: Program, number: int = 0) -> None:
        self._world, self._label = subject.world, subject.world.label
        self._subject, self._number = subject, number
        self._abstract = subject.target.abstract
        self._kinds: AbstractStates | None = None
        self.activity = RunStats(runs=1)
        self._said = LogLineCounter(self.activity.logged)
        for external in program.externals():
            _add(self.activity.possible, {_what(external): 1})
        self._premises = {
            invariant.name: premise
            for invariant in subject.invariants
            if isinstance(invariant, Conditional) and (premise := invariant.premise) is not None
        }
        judges: Sequence[Any] = subject.invariants
        self._judges = len(judges)
        self._only_rest = bool(judges) and all(getattr(one, "at_rest", False) for one in judges)
        self._order = crc32(
            repr(subject.config).encode()
        )  # digest of the settings and events so far
        self._owed: dict[str, tuple[Any, Any]] = {
            one.name: (replace(one, loops=False), None)
            for one in judges
            if hasattr(one, "loops")  # an `Obligation`, whose module most targets do not import
        }
        self._pending: dict[Event, str] = {}  # -> its label
        self._sent: dict[str, int] = {}  # label -> how many messages, and so on
        self._arrived: dict[str, int] = {}
        self._armed: dict[str, int] = {}
        self._fired: dict[str, int] = {}

    def began(self, boot: Step) -> None:
        self._view = self._world.observe()
        if in_sample(self._number, SPARSE_BITS):
            self._kinds = AbstractStates(self._view, self._abstract)
        self.after(boot)

    def before(self, event: Event, enabled: Sequence[Event]) -> None:
        self._order = hash((self._order, event))
        if len(enabled) > 1:
            self.activity.chose = 1
        if event[0] >= FIRST_EXTERNAL:
            external = self._world.external(event)
            self._order = crc32(repr((external.id, external.args)).encode(), self._order & _BITS)
            _add(self.activity.happened, {_what(external): 1})
            return
        counts = self._fired if event[0] else self._arrived
        label = self._pending.pop(event, None) or self._label(event)
        counts[label] = counts.get(label, 0) + 1

    def after(self, step: Step) -> None:
        for event in step.sent:
            label = self._pending[event] = self._label(event)
            self._sent[label] = self._sent.get(label, 0) + 1
        for event in step.armed:
            label = self._pending[event] = self._label(event)
            if not is_continuation(event):
                self._armed[label] = self._armed.get(label, 0) + 1
        for line in step.log:
            if not line.startswith(THREAD_STOPPED_PREFIX):
                self._said.add(line)
            self.activity.failed += line.startswith(INPUT_RAISED_PREFIX)
        if self._kinds is not None:
            self._kinds.look()
        for name, (obligation, memory) in self._owed.items():
            self._owed[name] = obligation, obligation.check(self._view, memory)[0]
        if self._premises:
            for name in [name for name, premise in self._premises.items() if premise(self._view)]:
                del self._premises[name]

    def ended(self) -> RunStats:
        """The run is over."""
        seen = self.activity
        for whole, kind, counts in (
            (seen.possible, MESSAGE, self._sent), (seen.possible, TIMER, self._armed),
            (seen.happened, MESSAGE, self._arrived), (seen.happened, TIMER, self._fired),
        ):  # fmt: skip
            _add(whole, {(kind, label): count for label, count in counts.items()})
        diagnostics = diagnostics_of(self._world)
        for line in diagnostics.unseen_errors:
            self._said.add(line)
        seen.vacuous = dict.fromkeys(self._premises, 1)
        seen.restless = int(self._only_rest and len(self._premises) == self._judges)
        _note_answers(seen, self._world, diagnostics)
        if seen.words:
            seen.waited = _waited(self._subject.target.profile(self._subject.config).prefix)
        if not seen.chose:
            seen.ways = {crc32(self._world.digest(), self._order & _BITS): 1}
        seen.silent = dict.fromkeys(diagnostics.unobserved_nodes, 1)
        seen.owed = {name: 1 for name, (_, memory) in self._owed.items() if memory is not None}
        if self._kinds is not None:
            seen.states = dict.fromkeys(self._kinds.seen, self._number)
        return seen


def _waited(prefix: Sequence[Item]) -> float:
    """The seconds that runs wait at their beginning."""
    return sum(one.seconds for one in prefix if isinstance(one, Wait))


def _note_answers(seen: RunStats, world: World, diagnostics: RunDiagnostics) -> None:
    """Note what the requests of a run that is over came to, and what may say why."""
    seen.answers = _answers(world) or _operations(world.observe())
    seen.replies = dict(
        Counter(one._replace(why=one.why[:SAID_MAX]) for one in diagnostics.replies)
    )
    seen.out_of_reach = dict.fromkeys(diagnostics.loopback_only_listeners, 1)
    if any(map(_is_well, seen.answers)):
        return
    said = [
        f"{name} said {f'last: {line.strip()[:SAID_MAX]}' if line else 'nothing'}"
        for name, line in diagnostics.last_log_lines.items()
    ]
    seen.words = {"; ".join(said): 1} if seen.answers and said else {}


def unanswered_in(world: World, prefix: Sequence[Item]) -> Inconclusive | None:
    """Why the run that is over in this world can show nothing, by what its requests came to."""
    seen = RunStats(1, waited=_waited(prefix))
    _note_answers(seen, world, diagnostics_of(world))
    return seen.blind


def _answers(world: World) -> dict[str, int]:
    """What the requests of clients from outside came to, in a world that knows calls."""
    calls = calls_of(world)
    found: dict[str, int] = {}
    for call in calls.now().at_the_edge() if calls is not None else ():
        label = f"{call.status} {call.label}" if call.status else ""
        if label in found or len(found) < ANSWERS_MAX:
            found[label] = found.get(label, 0) + 1
    return found


def _operations(view: View) -> dict[str, int]:
    """The same of clients that keep a history: `200 add` for what was done."""
    found: dict[str, int] = {}
    for node in range(len(view.names)):
        events = history_of(view.state(node))
        if isinstance(events, tuple) and all(isinstance(one, ClientEvent) for one in events):
            for one in pair(events):
                label = _ENDS[one.status] + one.f
                found[label] = found.get(label, 0) + 1
    return found


# Response counts are stored under keys with this prefix, so it must not be reworded.
UNKNOWN = "an error or no answer to "

_ENDS = {OK: "200 ", FAIL: "a refusal of ", INFO: UNKNOWN}


def _what(external: External) -> What:
    if external.kind == Kind.INJECT:
        return INPUT, external.label
    return FAULT, external.kind.name.lower()
