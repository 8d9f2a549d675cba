"""Record what happened in the runs of a search, and what never did.

"Not found" is only worth what the runs did, so a sample of them is observed closely. The sample is
chosen by run number, which makes it the same for any number of workers. It holds the first 16 runs,
and then 8 runs of each doubling.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import TYPE_CHECKING, Any, NamedTuple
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
from demi.interpose.network.model import is_continuation
from demi.scheduler.candidate import without_thread_number
from demi.scheduler.execute import Subject
from demi.scheduler.run_log import fault_labels

DENSE_BITS = 4  # Runs 0 to 15 are all in the sample.

SPARSE_BITS = 2  # Abstract states are counted in runs 0 to 3, then in 2 runs of each doubling.

RECENT = 5  # The last sampled runs, which span the last 80 % of a search of over 100 runs.

LINES_MAX = 1000

MIN_RUNS_FOR_VERDICT = 8  # Fewer runs are not called inconclusive for being alike.

MIN_REJECTIONS = 8  # Fewer rejections of an operation that depends on the state may be chance.

START_SECONDS = 30  # The wait that is suggested for a server that is slow to start.

MAX_RESPONSE_KINDS = 20

SAID_MAX = 200

BAD_STATUS = 400

INPUT, FAULT, MESSAGE, TIMER = "input", "fault", "message", "timer"
PATTERN = "output for"
"""The kind of a pattern of `Server.shows`, which happens when a line matches it."""

ASSERTION, FUNCTION = "assertion", "function"
"""The kinds of a program's assertions and functions, which happen when they are met or entered."""

EXCHANGE = "exchange"
"""The kind under which a run is counted that two nodes fill with their messages."""
MIN_EXCHANGE_STEPS, EXCHANGE_SHARE = 500, 2 / 3

_BITS = 0xFFFFFFFF

_NUMBER = re.compile(r"0x[0-9a-f]+|\d+|#")

What = tuple[str, str]

"""The kind of an event (input, fault, message or timer) and its name."""


def in_sample(number: int, bits: int = DENSE_BITS) -> bool:
    """Return whether statistics are collected for the run with this number: for all of the first `2 **
    bits` runs, and then for exponentially fewer.
    """
    return number % (1 << max(0, number.bit_length() - bits)) == 0


class Inconclusive(NamedTuple):
    """The reason why a search cannot find a bug, such as all requests being rejected, and its remedy."""

    why: str
    remedy: str
    server_may_be_slow: bool = False
    """True if a server never responded, so that longer runs could help."""


HINT_INSPECT_RUN = "inspect one run, and fix the inputs or the services first"

HINT_QUERY_SERVER = "start the server as the target does, and send it a request by hand"

HINT_WAIT = (
    f"if the server needs time to start, add prefix=[demi.Wait(seconds={START_SECONDS})] to "
    "the target"
)

HINT_LISTEN = "let it listen at 0.0.0.0"

HINT_FIX_INPUT = "fix this input, or create the data that it needs"

HINT_LOG_IN = "pass --login NAME:PASSWORD for a user who is allowed to do this"

REFUSED = "no request succeeded"

NONDETERMINISTIC_RESPONSES = "the same requests in the same order get other answers"


_FORMER_NAMES = {
    "restless": "never_quiescent_runs",
    "owed": "open_obligations",
    "ways": "run_digests",
    "words": "last_log_lines",
    "chose": "runs_with_choice",
    "silent": "unobserved_nodes",
    "empty": "inconclusive_reasons",
    "answers": "response_counts",
    "out_of_reach": "loopback_only_listeners",
    "blind": "inconclusive",
    "mistaken": "always_rejected",
    "fresh": "recent_new_states",
    "failed": "failed_inputs",
    "waited": "startup_wait_seconds",
}


@dataclass(slots=True)
class RunStats:
    """Statistics of a set of runs: which events were possible and happened, and how requests were answered.

    `Hunt.activity` is one of these.
    """

    runs: int = 0
    possible: dict[What, int] = field(default_factory=dict)
    """How often an input or fault was offered, a message sent, or a timer armed."""
    happened: dict[What, int] = field(default_factory=dict)
    """How often each of those then happened."""
    logged: dict[str, int] = field(default_factory=dict)
    """How often each line was logged. Lines that differ only in numbers count as one."""
    vacuous: dict[str, int] = field(default_factory=dict)
    """For each invariant with a premise: the runs in which that premise was never true."""
    states: dict[int, int] = field(default_factory=dict)
    """For each abstract state: the number of the first run that reached it."""
    unobserved_nodes: dict[str, int] = field(default_factory=dict)
    """For each service: the runs in which it had no state to show."""
    open_obligations: dict[str, int] = field(default_factory=dict)
    """For each obligation: the runs that ended without a violation while it was unmet."""
    never_quiescent_runs: int = 0
    """Runs that checked nothing: every invariant needs quiescence, which never came."""
    runs_with_choice: int = 0
    """Runs in which more than one event was enabled at some step."""
    run_digests: dict[int, int] = field(default_factory=dict)
    """Run count by digest, for runs without a choice. At most two digests are kept, which suffices
    to tell whether all runs were identical."""
    response_counts: dict[str, int] = field(default_factory=dict)
    """How often external clients got each response, such as `404 GET /items`; "" stands for none."""
    failed_inputs: int = 0
    """How many inputs raised an exception."""
    inconclusive_reasons: dict[str, int] = field(default_factory=dict)
    """For each reason: the runs that tried all orders of their requests and still showed nothing."""
    last_log_lines: dict[str, int] = field(default_factory=dict)
    """What the servers logged last in runs without a successful request, and in how many."""
    replies: dict[Reply, int] = field(default_factory=dict)
    """How often programs gave each reply to an operation."""
    loopback_only_listeners: dict[str, int] = field(default_factory=dict)
    """For each port that listens only on loopback: the runs in which another node dialled it."""
    startup_wait_seconds: float = 0
    """How long the prefix waited, in runs that have `last_log_lines`."""
    funnel: dict[str, int] = field(default_factory=dict)
    """How far the operations of a web application came; see `demi/webapp/funnel.py` for the keys."""

    if not TYPE_CHECKING:

        def __getattr__(self, name: str) -> Any:
            """Resolve the names that members had in earlier releases."""
            return object.__getattribute__(self, _FORMER_NAMES.get(name, name))

    @property
    def inconclusive(self) -> Inconclusive | None:
        """The reason why more runs like these cannot find a bug, or None if they can."""
        if self.inconclusive_reasons and sum(self.inconclusive_reasons.values()) == self.runs:
            if NONDETERMINISTIC_RESPONSES in self.inconclusive_reasons:
                return Inconclusive(
                    NONDETERMINISTIC_RESPONSES,
                    "make the responses depend only on the requests, not on randomness or time",
                )
            unknown = all(status_of(label) in (401, 403) for label in self.response_counts)
            return Inconclusive(self.unanswered, HINT_LOG_IN if unknown else HINT_INSPECT_RUN)
        if self.always_rejected:
            return Inconclusive(self.always_rejected, HINT_FIX_INPUT)
        if self.loopback_only_listeners and self.unanswered:
            return Inconclusive(self.unanswered, HINT_LISTEN)
        if self.loopback_only_listeners and self._all_failed():
            return Inconclusive(
                f"{_commonest(self.loopback_only_listeners)}, and every input failed", HINT_LISTEN
            )
        if self.last_log_lines and self.unanswered:
            tried = f"a wait of {self.startup_wait_seconds:g} s at the beginning did not help"
            has_waited = self.startup_wait_seconds >= START_SECONDS
            remedy = f"{HINT_QUERY_SERVER}; {tried if has_waited else HINT_WAIT}"
            return Inconclusive(self.unanswered, remedy, server_may_be_slow=True)
        if self.runs < MIN_RUNS_FOR_VERDICT:
            return None
        if not self.runs_with_choice and len(self.run_digests) == 1:
            why = (
                "all runs are identical: there is never a choice of events, and no input is random"
            )
            return Inconclusive(
                why, "give the target inputs (@target.input), faults=[...] or more nodes"
            )
        if self.never_quiescent_runs == self.runs:
            timer = self._describe_busiest_timer()
            why = f"no invariant was checked, because the system never becomes quiescent{timer}"
            remedy = "check after every step instead (@target.invariant); more steps do not help"
            return Inconclusive(why, remedy)
        if self.unanswered:
            return Inconclusive(self.unanswered, HINT_INSPECT_RUN)
        if self._all_failed():
            return Inconclusive(
                f"every input failed: {_commonest(self.logged, INPUT_RAISED_PREFIX)}",
                HINT_INSPECT_RUN,
            )
        return None

    def _all_failed(self) -> bool:
        """Return whether every input raised an exception."""
        return (
            bool(self.failed_inputs)
            and not self.response_counts
            and self.failed_inputs >= self.requests()
        )

    @property
    def refusals(self) -> dict[str, tuple[int, Reply]]:
        """For each operation that never succeeded: its number of rejections, and the most telling one."""
        well = {reply.operation for reply in self.replies if reply.well}
        found: dict[str, tuple[int, Reply]] = {}
        for reply in sorted(self.replies, key=lambda r: (r.cause == BY_INPUT, self.replies[r], r)):
            if reply.operation not in well:
                before, _ = found.get(reply.operation, (0, reply))
                found[reply.operation] = before + self.replies[reply], reply
        return dict(sorted(found.items()))

    @property
    def always_rejected(self) -> str:
        """A sentence about an operation that should succeed but was always rejected, or an empty one."""
        found = [
            (reply.cause != BY_INPUT, f"{name} never succeeded, so it was not tested: {reply.why}")
            for name, (often, reply) in self.refusals.items()
            if reply.cause == BY_INPUT or (reply.cause == BY_STATE and often >= MIN_REJECTIONS)
        ]
        return min(found)[1] if found else ""

    @property
    def unanswered(self) -> str:
        """A sentence about the responses that clients got if no request succeeded, or an empty one."""
        asked, bad = (
            sum(self.response_counts.values()),
            [label for label in self.response_counts if not _is_success(label)],
        )
        if not bad or len(bad) < len(self.response_counts):
            return ""
        most = max(bad, key=lambda response: (self.response_counts[response], response))
        often = f"{self.response_counts[most]} of {asked} got {most or 'no answer at all'}"
        if self.loopback_only_listeners:
            return f"{_commonest(self.loopback_only_listeners)}, and no request was answered well: {often}"
        said = _commonest(self.last_log_lines)
        return f"no request was answered well: {often}{'; ' * bool(said)}{said}"

    def requests(self) -> int:
        """Return how many inputs of the program happened, not counting faults."""
        faults = {*fault_labels(), INTERRUPT, TIME_PASSES}
        return sum(
            count
            for (kind, name), count in self.happened.items()
            if kind == INPUT and name not in faults
        )

    def faults(self) -> int:
        """Return how many faults and repairs happened. An interruption is no fault."""
        return self.inputs - self.requests() - self.happened.get((INPUT, INTERRUPT), 0)

    def _describe_busiest_timer(self) -> str:
        """Name the timer that keeps the system from becoming quiescent."""
        fired = {name: count for (kind, name), count in self.happened.items() if kind == TIMER}
        most = max(fired, key=lambda name: (fired[name], name), default="")
        return f": {most} fires {fired[most] // self.runs} times in a run" if most else ""

    @property
    def newest(self) -> int:
        """The number of the last run that reached a new abstract state, or -1 if none did."""
        return max(self.states.values(), default=-1)

    def recent_new_states(self, runs: int) -> tuple[int, int]:
        """Return how many of the first `runs` runs were sampled for abstract states, and how many of the
        last `RECENT` sampled ones reached a new state.

        The last new one alone says nothing of the runs to come: few are counted, and far apart.
        """
        counted = [0]
        while (last := counted[-1]) < runs:
            counted.append(last + (1 << max(0, last.bit_length() - SPARSE_BITS)))
        counted.pop()
        return len(counted), len({*counted[-RECENT:]} & {*self.states.values()})

    @property
    def inputs(self) -> int:
        """The number of inputs and faults that happened."""
        return sum(count for (kind, _), count in self.happened.items() if kind in (INPUT, FAULT))

    @property
    def never(self) -> tuple[str, ...]:
        """The events that were possible but happened in no run, such as `message Vote` or `timer lease`.

        A numbered thread such as `worker.2` is left out if `worker` was possible too.
        """
        return tuple(
            f"{kind} {label}"
            for kind, label in sorted(self.possible)
            if (kind, label) not in self.happened
            and kind not in (ASSERTION, FUNCTION)
            and (
                (first := without_thread_number(label)) == label
                or (kind, first) not in self.possible
            )
        )

    def never_reached(self, kind: str) -> list[str]:
        """Return the assertions or functions that no run has reached, whether it was sampled or not."""
        return sorted(
            what[1] for what in self.possible if what[0] == kind and what not in self.happened
        )

    @property
    def never_applied(self) -> tuple[str, ...]:
        """The names of the invariants whose premise never held in any run."""
        return tuple(sorted(name for name, runs in self.vacuous.items() if runs == self.runs))

    @property
    def never_shown(self) -> tuple[str, ...]:
        """The names of the services that exposed no state to the invariants in any run."""
        return tuple(
            sorted(name for name, runs in self.unobserved_nodes.items() if runs == self.runs)
        )

    def add(self, other: RunStats) -> None:
        """Add the runs of another instance to this one."""
        self.runs += other.runs
        self.never_quiescent_runs += other.never_quiescent_runs
        self.runs_with_choice += other.runs_with_choice
        self.failed_inputs += other.failed_inputs
        self.startup_wait_seconds = max(self.startup_wait_seconds, other.startup_wait_seconds)
        for way, count in other.run_digests.items():
            if way in self.run_digests or len(self.run_digests) < 2:
                self.run_digests[way] = self.run_digests.get(way, 0) + count
        for mine, theirs in (
            (self.possible, other.possible),
            (self.happened, other.happened),
            (self.vacuous, other.vacuous),
            (self.unobserved_nodes, other.unobserved_nodes),
            (self.open_obligations, other.open_obligations),
            (self.response_counts, other.response_counts),
            (self.inconclusive_reasons, other.inconclusive_reasons),
            (self.last_log_lines, other.last_log_lines),
            (self.replies, other.replies),
            (self.loopback_only_listeners, other.loopback_only_listeners),
            (self.funnel, other.funnel),
        ):
            _add(mine, theirs)
        for state, first in other.states.items():
            self.states[state] = min(first, self.states.get(state, first))
        said = LogLineCounter(self.logged)
        for line, count in other.logged.items():
            said.add(line, count)

    def as_data(self) -> dict[str, object]:
        """Return the form for `--json`, whose keys must stay as they are."""

        def join_keys(counts: dict[What, int]) -> dict[str, int]:
            """Return the counts sorted, with each tuple key joined into one string."""
            return {" ".join(what): counts[what] for what in sorted(counts)}

        return {
            "runs": self.runs,
            "inputs": self.inputs,
            "possible": join_keys(self.possible),
            "happened": join_keys(self.happened),
            "never": list(self.never),
            "never_reached": self.never_reached(ASSERTION),
            "never_entered": self.never_reached(FUNCTION),
            "never_applied": list(self.never_applied),
            "never_shown": list(self.never_shown),
            "owed": self.open_obligations,
            "logged": self.logged,
            "states": len(self.states),
            "newest": self.newest,
        }


class LogLineCounter:
    """Counts log lines in `counts`. Lines that differ only in numbers are merged, with # for those."""

    def __init__(self, counts: dict[str, int]) -> None:
        """Continue counting in `counts`, which is updated in place."""
        self._counts = counts
        self._known = {_NUMBER.sub("0", line): line for line in counts}

    def add(self, line: str, count: int = 1) -> None:
        """Count further occurrences of a line."""
        same = self._known.get(kind := _NUMBER.sub("0", line))
        if same is None:
            if len(self._counts) >= LINES_MAX:
                return
            same = self._known[kind] = line
        elif same != line:
            numbers = iter(_NUMBER.findall(line))
            both = _NUMBER.sub(lambda match: match[0] if match[0] == next(numbers) else "#", same)
            count += self._counts.pop(same)
            same = self._known[kind] = both
        self._counts[same] = self._counts.get(same, 0) + count


def _is_success(answer: str) -> bool:
    """Return whether a response reports success."""
    return 0 < status_of(answer) < BAD_STATUS


def _commonest(logged: Mapping[str, int], beginning: str = "") -> str:
    """Return the most frequent line with a prefix."""
    lines = [line for line in logged if line.startswith(beginning)]
    return max(lines, key=lambda line: (logged[line], line), default=beginning.strip())


def _add(mine: dict[Any, int], theirs: dict[Any, int]) -> None:
    """Add the counts of `theirs` to `mine`."""
    for key, count in theirs.items():
        mine[key] = mine.get(key, 0) + count


def sum_stats(runs: Iterable[RunStats]) -> RunStats:
    """Return the sum of the statistics of several runs."""
    whole = RunStats()
    for run in runs:
        whole.add(run)
    return whole


class ActivityWatch:
    """Observes the run with a given number, and collects its statistics in `activity`."""

    def __init__(self, subject: Subject, program: Program, number: int = 0) -> None:
        """Prepare to observe the run with this number in its search."""
        self._world, self._label = subject.world, subject.world.label
        self._subject, self._number = subject, number
        self._abstract = subject.target.abstract
        self._kinds: AbstractStates | None = None
        self.activity = RunStats(runs=1)
        self._log_lines = LogLineCounter(self.activity.logged)
        for external in program.externals():
            _add(self.activity.possible, {_describe_external(external): 1})
        self._premises = {
            invariant.name: premise
            for invariant in subject.invariants
            if isinstance(invariant, Conditional) and (premise := invariant.premise) is not None
        }
        judges: Sequence[Any] = subject.invariants
        self._judges = len(judges)
        self._only_rest = bool(judges) and all(getattr(judge, "at_rest", False) for judge in judges)
        self._order = crc32(
            repr(subject.config).encode()
        )  # digest of the settings and events so far
        self._owed: dict[str, tuple[Any, object]] = {
            judge.name: (replace(judge, loops=False), None)
            for judge in judges
            if hasattr(judge, "loops")  # an `Obligation`, whose module most targets do not import
        }
        self._pending: dict[Event, str] = {}  # -> its label
        self._steps, self._exchanged = 0, Counter[tuple[int, int]]()  # by the pair of nodes
        self._sent: dict[str, int] = {}  # label -> how many messages, and so on
        self._arrived: dict[str, int] = {}
        self._armed: dict[str, int] = {}
        self._fired: dict[str, int] = {}

    def began(self, boot: Step) -> None:
        """Start observing a run, and count the messages, timers and log lines of its start-up."""
        self._view = self._world.observe()
        if in_sample(self._number, SPARSE_BITS):
            self._kinds = AbstractStates(self._view, self._abstract)
        self.after(boot)

    def before(self, event: Event, enabled: Sequence[Event]) -> None:
        """Count the chosen event, and add it to the digest of the run's schedule."""
        self._order = hash((self._order, event))
        self._steps += 1
        if len(enabled) > 1:
            self.activity.runs_with_choice = 1
        if event[0] >= FIRST_EXTERNAL:
            external = self._world.external(event)
            self._order = crc32(repr((external.id, external.args)).encode(), self._order & _BITS)
            _add(self.activity.happened, {_describe_external(external): 1})
            return
        if not event[0]:
            self._exchanged[min(event[1:3]), max(event[1:3])] += 1
        counts = self._fired if event[0] else self._arrived
        label = self._pending.pop(event, None) or self._label(event)
        counts[label] = counts.get(label, 0) + 1

    def after(self, step: Step) -> None:
        """Count a step's messages, timers and log lines, and update the abstract state and obligations."""
        for event in step.sent:
            label = self._pending[event] = self._label(event)
            self._sent[label] = self._sent.get(label, 0) + 1
        for event in step.armed:
            label = self._pending[event] = self._label(event)
            if not is_continuation(event):
                self._armed[label] = self._armed.get(label, 0) + 1
        for line in step.log:
            if not line.startswith(THREAD_STOPPED_PREFIX):
                self._log_lines.add(line)
            self.activity.failed_inputs += line.startswith(INPUT_RAISED_PREFIX)
        if step.failure is not None:
            return  # Properties are not asked about a node that has just crashed.
        if self._kinds is not None:
            self._kinds.record_state()
        for name, (obligation, memory) in self._owed.items():
            self._owed[name] = obligation, obligation.check(self._view, memory)[0]
        if self._premises:
            for name in [name for name, premise in self._premises.items() if premise(self._view)]:
                del self._premises[name]

    def ended(self) -> RunStats:
        """Return the statistics of the run, which has just ended."""
        seen = self.activity
        for whole, kind, counts in (
            (seen.possible, MESSAGE, self._sent),
            (seen.possible, TIMER, self._armed),
            (seen.happened, MESSAGE, self._arrived),
            (seen.happened, TIMER, self._fired),
        ):
            _add(whole, {(kind, label): count for label, count in counts.items()})
        diagnostics = diagnostics_of(self._world)
        for name, has_matched in diagnostics.matched_patterns.items():
            seen.possible[PATTERN, name] = 1
            if has_matched:
                seen.happened[PATTERN, name] = 1
        seen.add(coverage_of(diagnostics))
        for nodes, messages in self._exchanged.most_common(1) if len(self._world.names) > 2 else ():
            if messages > EXCHANGE_SHARE * max(self._steps, MIN_EXCHANGE_STEPS):
                seen.happened[EXCHANGE, " and ".join(self._world.names[node] for node in nodes)] = 1
        for line in diagnostics.unseen_errors:
            self._log_lines.add(line)
        seen.vacuous = dict.fromkeys(self._premises, 1)
        seen.never_quiescent_runs = int(self._only_rest and len(self._premises) == self._judges)
        _note_responses(seen, self._world, diagnostics)
        if seen.last_log_lines:
            seen.startup_wait_seconds = _startup_wait(
                self._subject.target.profile(self._subject.config).prefix
            )
        seen.runs_with_choice |= diagnostics.has_finalized
        if not seen.runs_with_choice:
            seen.run_digests = {crc32(self._world.digest(), self._order & _BITS): 1}
        seen.unobserved_nodes = dict.fromkeys(diagnostics.unobserved_nodes, 1)
        seen.open_obligations = {
            name: 1 for name, (_, memory) in self._owed.items() if memory is not None
        }
        if self._kinds is not None:
            seen.states = dict.fromkeys(self._kinds.seen, self._number)
        return seen


def coverage_of(diagnostics: RunDiagnostics) -> RunStats:
    """Return which assertions and functions a run has reached, as statistics that count no run."""
    stats = RunStats()
    for kind, reached in (
        (ASSERTION, diagnostics.reached_assertions),
        (FUNCTION, diagnostics.entered_functions),
    ):
        stats.possible.update({(kind, name): 1 for name in reached})
        stats.happened.update({(kind, name): 1 for name in reached if reached[name]})
    return stats


def _startup_wait(prefix: Sequence[Item]) -> float:
    """Return the total seconds of the waits among the fixed items that begin each run."""
    return sum(item.seconds for item in prefix if isinstance(item, Wait))


def _note_responses(seen: RunStats, world: World, diagnostics: RunDiagnostics) -> None:
    """Note the responses of a finished run, and the log lines that may explain failures."""
    seen.response_counts = _http_responses(world) or _operation_results(world.observe())
    seen.replies = dict(
        Counter(reply._replace(why=reply.why[:SAID_MAX]) for reply in diagnostics.replies)
    )
    seen.loopback_only_listeners = dict.fromkeys(diagnostics.loopback_only_listeners, 1)
    if any(map(_is_success, seen.response_counts)):
        return
    said = [
        f"{name} said {f'last: {line.strip()[:SAID_MAX]}' if line else 'nothing'}"
        for name, line in diagnostics.last_log_lines.items()
    ]
    seen.last_log_lines = {"; ".join(said): 1} if seen.response_counts and said else {}


def unanswered_in(world: World, prefix: Sequence[Item]) -> Inconclusive | None:
    """Return why a finished run could not have found a bug, judging by the responses to its requests, or
    None if it could.
    """
    seen = RunStats(1, startup_wait_seconds=_startup_wait(prefix))
    _note_responses(seen, world, diagnostics_of(world))
    return seen.inconclusive


def _http_responses(world: World) -> dict[str, int]:
    """Count the responses that external clients got, in a world that recognizes calls."""
    calls = calls_of(world)
    found: dict[str, int] = {}
    for call in calls.now().at_the_edge() if calls is not None else ():
        label = f"{call.status} {call.label}" if call.status else ""
        if label in found or len(found) < MAX_RESPONSE_KINDS:
            found[label] = found.get(label, 0) + 1
    return found


def _operation_results(view: View) -> dict[str, int]:
    """Count the results of clients that keep a history, such as `200 add` for a success."""
    found: dict[str, int] = {}
    for node in range(len(view.names)):
        events = history_of(view.state(node))
        if isinstance(events, tuple) and all(isinstance(event, ClientEvent) for event in events):
            for operation in pair(events):
                label = _ENDS[operation.status] + operation.f
                found[label] = found.get(label, 0) + 1
    return found


# Response counts are stored under keys with this prefix, so it must not be reworded.
NO_RESPONSE_PREFIX = "an error or no answer to "

_ENDS = {OK: "200 ", FAIL: "a refusal of ", INFO: NO_RESPONSE_PREFIX}


def _describe_external(external: External) -> What:
    """Return the category (input or fault) and the name under which an external event is counted."""
    if external.kind == Kind.INJECT:
        return INPUT, external.label
    return FAULT, external.kind.name.lower()
