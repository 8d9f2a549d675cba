"""Observe the runs of a search, and fill the record of what they exercise (`demi/core/exercise.py`).

Observing costs time, so counts are taken from a sample. It is chosen by run number, which makes it the
same for any number of workers, and holds the first 16 runs and then 8 runs of each doubling.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace
from functools import partial
from typing import Any
from zlib import crc32

from demi.core.calls import status_of
from demi.core.errors import DemiError
from demi.core.events import (
    FIRST_EXTERNAL,
    INPUT_RAISED_PREFIX,
    THREAD_STOPPED_PREFIX,
    Event,
    External,
    Item,
    Kind,
    Program,
    Wait,
)
from demi.core.exercise import (
    ANY_DELIVERY,
    ANY_FAULT,
    ANY_INPUT,
    ANY_MESSAGE,
    ANY_SWITCH,
    ASSERTION,
    CHECK,
    CONTACT,
    DELIVERY,
    END,
    ERROR_STATUS,
    EXCHANGE,
    FAULT,
    FINAL_READS,
    FUNCTION,
    INPUT,
    MESSAGE,
    MISSING_BUFFER,
    OPERATION,
    OUTCOME,
    PATTERN,
    PING,
    SPARSE_BITS,
    STAYING_UP,
    TIMER,
    Exercise,
    Inconclusive,
    What,
    is_success,
)
from demi.core.exercise_fields import add_counts
from demi.core.invariant import Conditional, View
from demi.core.log_lines import LogLineCounter
from demi.core.redaction import known_secrets
from demi.core.target import DEFAULT_HANG_SECONDS, Profile
from demi.core.world import (
    RunDiagnostics,
    Step,
    Traffic,
    World,
    calls_of,
    diagnostics_of,
    node_time_of,
    with_resolved_name,
)
from demi.faults.kinds import BY_LABEL, Role
from demi.faults.recognize import kind_of
from demi.fuzzer.coverage import AbstractStates
from demi.fuzzer.fault_effects import FaultEffects
from demi.fuzzer.goals import (
    NO_CONTACT,
    awaits_response,
    fault_goal_of,
    fault_goals_of,
    final_reads_of,
    goal_of,
    goals_of,
)
from demi.history.invariants import history_of
from demi.history.operations import FAIL, INFO, OK, ClientEvent, pair
from demi.interpose.network.model import is_continuation
from demi.scheduler.execute import Subject

DENSE_BITS = 4  # Runs 0 to 15 are all in the sample.
SAID_MAX = 200
MIN_EXCHANGE_STEPS = 500
EXCHANGE_SHARE = 2 / 3
_BITS = 0xFFFFFFFF


def in_sample(number: int, bits: int = DENSE_BITS) -> bool:
    """Return whether statistics are collected for the run with this number: for all of the first `2 **
    bits` runs, and then for exponentially fewer.
    """
    return number % (1 << max(0, number.bit_length() - bits)) == 0


class ActivityWatch:
    """Observes the run with a given number, and collects its statistics in `activity`."""

    def __init__(
        self, subject: Subject, program: Program, run: int = 0, profile: Profile | None = None
    ) -> None:
        """Prepare to observe a run. Its goals are those of `profile`, or else of its own `program`."""
        self._world = subject.world
        self._label = subject.world.label
        self._subject = subject
        self._number = run
        self._abstract = subject.target.abstract
        self._kinds: AbstractStates | None = None
        self.activity = Exercise(runs=1)
        self._log_lines = LogLineCounter(self.activity.logged)
        resolve = partial(with_resolved_name, self._world)
        planned = [*map(resolve, program.externals())]
        for external in planned:
            add_counts(self.activity.possible, {_describe_external(external): 1})
        self._final_reads: set[str] = set()  # their ids
        self._readers: set[int] = set()  # the nodes at which one was made
        self._effects = FaultEffects(self._world, self.activity)
        self._servers = profile.steady_clients.servers if profile and profile.steady_clients else ()
        if profile is None:
            self.activity.goals = set(filter(None, map(goal_of, planned)))
        else:
            self.activity.goals = goals_of(profile, self._world.names, resolve)
            self.activity.goals |= fault_goals_of(profile, self._world.names)
            self._final_reads = final_reads_of(profile, program)
        self._sent_on = Counter[tuple[int, int]]()
        self._arrived_on = Counter[tuple[int, int]]()
        self._has_sockets = calls_of(self._world) is not None
        self._premises = {
            invariant.name: premise
            for invariant in subject.invariants
            if isinstance(invariant, Conditional) and (premise := invariant.premise) is not None
        }
        self._conditional = [one for one in subject.invariants if one.name in self._premises]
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
        self._has_unread_log = self._has_failed = False
        self._followed = [*self._owed]
        """The obligations to check after every step. Of the others, only the last state is still needed."""
        self._pending: dict[Event, str] = {}  # -> its label
        # by the pair of nodes
        self._steps = 0
        self._exchanged = Counter[tuple[int, int]]()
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
            self._note_external(external, event[1])
            return
        if not event[0]:
            self._exchanged[min(event[1:3]), max(event[1:3])] += 1
        counts = self._fired if event[0] else self._arrived
        label = self._pending.pop(event, None) or self._label(event)
        counts[label] = counts.get(label, 0) + 1
        if not event[0] and self._is_contact(label):
            self._arrived_on[event[2], event[1]] += 1

    def _note_external(self, external: External, node: int) -> None:
        """Count an input or fault, and note the goals that it reaches."""
        seen = self.activity
        what = _describe_external(external)
        add_counts(seen.happened, {what: 1})
        goal = goal_of(external)
        if (kind := kind_of(external)) is not None and kind.role in (Role.FAULT, Role.REPAIR):
            add_counts(seen.injected, {kind.name if kind.selected_by else what[1]: 1})
        tried = (ANY_FAULT, fault_goal_of(external)) if goal == ANY_FAULT else ()
        self._effects.before(external, [one for one in tried if one in seen.goals])
        if goal is not None and not tried:
            seen.reached.add(goal)
        if goal == ANY_INPUT and external.nodes and not self._has_sockets:
            seen.reached.add((CONTACT, external.nodes[0]))  # An actor gets its inputs as messages.
        if external.id in self._final_reads:
            self._readers.add(node)

    def _is_contact(self, label: str) -> bool:
        """Return whether a message with this label shows that two nodes have reached each other."""
        return not (self._has_sockets and label in NO_CONTACT)

    def after(self, step: Step) -> None:
        """Count a step's messages, timers and log lines, and update the abstract state and obligations."""
        self._effects.after(step)
        for event in step.sent:
            label = self._pending[event] = self._label(event)
            self._sent[label] = self._sent.get(label, 0) + 1
            self._sent_on[event[2], event[1]] += self._is_contact(label)
        for event in step.armed:
            label = self._pending[event] = self._label(event)
            if not is_continuation(event):
                self._armed[label] = self._armed.get(label, 0) + 1
        for line in step.log:
            if not line.startswith(THREAD_STOPPED_PREFIX):
                self._log_lines.add(known_secrets().masks.text(line))
            self.activity.failed_inputs += line.startswith(INPUT_RAISED_PREFIX)
        self._has_unread_log = bool(step.log) and step.failure is None
        if step.failure is not None:
            self._has_failed = True
            return  # Properties are not asked about a node that has just crashed.
        if self._kinds is not None:
            self._kinds.record_state()
        self._check_obligations(self._followed)
        if self._premises:
            for name in [name for name, premise in self._premises.items() if premise(self._view)]:
                del self._premises[name]

    def _check_obligations(self, names: Sequence[str]) -> None:
        for name in names:
            obligation, memory = self._owed[name]
            self._owed[name] = obligation, (now := obligation.check(self._view, memory)[0])
            if memory is not None and now is None:
                self.activity.reached.add((OUTCOME, name))
                if obligation.premise is None:
                    self._followed = [other for other in self._followed if other != name]

    def ended(self) -> Exercise:
        """Return the statistics of the run, which has just ended."""
        seen = self.activity
        for whole, kind, counts in (
            (seen.possible, MESSAGE, self._sent),
            (seen.possible, TIMER, self._armed),
            (seen.happened, MESSAGE, self._arrived),
            (seen.happened, TIMER, self._fired),
        ):
            add_counts(whole, {(kind, label): count for label, count in counts.items()})
        diagnostics = diagnostics_of(self._world)
        for name, has_matched in diagnostics.matched_patterns.items():
            seen.possible[PATTERN, name] = 1
            if has_matched:
                seen.happened[PATTERN, name] = 1
        seen.add(coverage_of(diagnostics))
        self._note_progress(diagnostics)
        self._effects.ended(diagnostics.blocked_directions, self._servers)
        if diagnostics.traffic is not None:
            _note_traffic(seen, diagnostics.traffic)
        for nodes, messages in self._exchanged.most_common(1) if len(self._world.names) > 2 else ():
            if messages > EXCHANGE_SHARE * max(self._steps, MIN_EXCHANGE_STEPS):
                seen.happened[EXCHANGE, " and ".join(self._world.names[node] for node in nodes)] = 1
        for line in diagnostics.unseen_errors:
            self._log_lines.add(known_secrets().masks.text(line))
        seen.vacuous = dict.fromkeys(self._premises, 1)
        has_checked = len(self._premises) < self._judges
        for invariant in self._conditional:
            # A premise may be meant for other settings, so it suffices that another invariant applied.
            is_excused = has_checked and not getattr(invariant, "must_apply", False)
            seen.attempt(
                (CHECK, invariant.name), is_excused or invariant.name not in self._premises
            )
            if own_goal := getattr(invariant, "goal", None):
                seen.attempt(own_goal, invariant.name not in self._premises)
        seen.never_quiescent_runs = int(self._only_rest and len(self._premises) == self._judges)
        self._note_requests(diagnostics)
        seen.runs_with_choice |= diagnostics.has_finalized
        if not seen.runs_with_choice:
            seen.run_digests = {crc32(self._world.digest(), self._order & _BITS): 1}
        seen.unobserved_nodes = dict.fromkeys(diagnostics.unobserved_nodes, 1)
        if not self._has_failed:
            # An observer sees a step before the run's log has it.
            current = () if self._has_unread_log else self._followed
            self._check_obligations([name for name in self._owed if name not in current])
        seen.unready = self._describe_unready() if self._steps and not seen.injected else ""
        seen.open_obligations = {
            name: 1 for name, (_, memory) in self._owed.items() if memory is not None
        }
        if self._kinds is not None:
            seen.states = dict.fromkeys(self._kinds.seen, self._number)
        return seen

    def _note_requests(self, diagnostics: RunDiagnostics) -> None:
        """Note how the requests of clients have ended, unless a workload judges its own operations."""
        if self._servers:  # A path may hold a value, so each failure would count as an operation.
            return
        _note_responses(self.activity, self._world, diagnostics)
        if self.activity.last_log_lines:
            profile = self._subject.target.profile(self._subject.config)
            self.activity.startup_wait_seconds = _startup_wait(profile.prefix)

    def _describe_unready(self) -> str:
        """Return what the first unmet `Readiness` among the invariants is waiting for, or ""."""
        judges = [one for one in self._subject.invariants if hasattr(one, "describe_missing")]
        # The user's function need not cope with the end of a run that has long been ready.
        with suppress(DemiError):
            return next(filter(None, (judge.describe_missing(self._view) for judge in judges)), "")
        return ""

    def _note_progress(self, diagnostics: RunDiagnostics) -> None:
        """Note how far the finished run has come: its messages, time, programs and final reads."""
        seen = self.activity
        world = self._world
        names = self._world.names
        for counts, links in ((seen.sent, self._sent_on), (seen.delivered, self._arrived_on)):
            for (sender, receiver), count in links.items():
                if count and sender >= 0:
                    counts[f"{names[sender]}>{names[receiver]}"] = count
        seen.seconds = max((node_time_of(world, node) for node in range(len(names))), default=0)
        if len(names) > 1:
            seen.goals |= {(CONTACT, name) for name in diagnostics.listening_nodes}
        seen.goals |= {(END, name) for name in diagnostics.unfinished_programs}
        if world.capabilities.how != "in process":  # Only of a process is it declared that it ends.
            seen.goals |= {(END, name) for name in diagnostics.finished_programs}
        seen.reached |= {(END, name) for name in diagnostics.finished_programs}
        _note_exit_series(seen, diagnostics)
        for name, (obligation, memory) in self._owed.items():
            if memory is not None:
                seen.goals.add((OUTCOME, name))
            if (
                seen.seconds >= (obligation.limit_seconds or DEFAULT_HANG_SECONDS)
                or 0 < obligation.limit_events <= self._steps
            ):
                seen.reached.add((OUTCOME, name))
        if seen.sent:
            seen.reached.add(ANY_MESSAGE)
        if not all(awaits_response(world, node) for node in self._readers):
            seen.reached.add(FINAL_READS)


def _note_exit_series(seen: Exercise, diagnostics: RunDiagnostics) -> None:
    for name, has_stayed_up in diagnostics.exit_series.items():
        seen.goals.add((STAYING_UP, name))
        if has_stayed_up:
            seen.reached.add((STAYING_UP, name))


def coverage_of(diagnostics: RunDiagnostics) -> Exercise:
    """Return which assertions and functions a run has reached, as statistics that count no run."""
    stats = Exercise()
    for kind, reached in (
        (ASSERTION, diagnostics.reached_assertions),
        (FUNCTION, diagnostics.entered_functions),
    ):
        stats.possible.update({(kind, name): 1 for name in reached})
        stats.happened.update({(kind, name): 1 for name in reached if reached[name]})
    return stats


def _note_traffic(seen: Exercise, traffic: Traffic) -> None:
    """Note what the switches and hosts of an OpenFlow network have achieved in a run."""
    seen.goals.add(ANY_SWITCH)
    if traffic.has_switch:
        seen.reached.add(ANY_SWITCH)
    if traffic.sent:
        seen.packets = {"sent": traffic.sent, "delivered": traffic.delivered}
    if traffic.lacks_buffers:
        seen.reached.add(MISSING_BUFFER)
    if traffic.sent and traffic.should_arrive:
        seen.goals.add(ANY_DELIVERY)
    if traffic.delivered and traffic.should_arrive:
        seen.reached.add(ANY_DELIVERY)
    for protocol, (sent, delivered) in traffic.protocols.items() if traffic.should_arrive else ():
        seen.attempt((DELIVERY, protocol), bool(delivered), sent)
    for pair_name, was_answered in traffic.pings.items():
        seen.possible[PING, pair_name] = 1
        if was_answered:
            seen.happened[PING, pair_name] = 1


def _startup_wait(prefix: Sequence[Item]) -> float:
    """Return the total seconds of the waits among the fixed items that begin each run."""
    return sum(item.seconds for item in prefix if isinstance(item, Wait))


def _note_responses(seen: Exercise, world: World, diagnostics: RunDiagnostics) -> None:
    """Note the responses of a finished run, and the log lines that may explain failures."""
    seen.response_counts = _http_responses(world) or _operation_results(world.observe())
    for response, times in seen.response_counts.items():
        if operation := _operation_of(response):
            # A refusal is the server's decision, and may be what the request is meant to get.
            has_failed = (
                response.startswith(NO_RESPONSE_PREFIX) or status_of(response) >= ERROR_STATUS
            )
            seen.attempt((OPERATION, operation), not has_failed, times)
    seen.replies = dict(
        Counter(reply._replace(why=reply.why[:SAID_MAX]) for reply in diagnostics.replies)
    )
    seen.loopback_only_listeners = dict.fromkeys(diagnostics.loopback_only_listeners, 1)
    if any(map(is_success, seen.response_counts)):
        return
    said = [
        f"{name} said {f'last: {line.strip()[:SAID_MAX]}' if line else 'nothing'}"
        for name, line in diagnostics.last_log_lines.items()
    ]
    seen.last_log_lines = {"; ".join(said): 1} if seen.response_counts and said else {}


def _operation_of(response: str) -> str:
    """Return the operation in a key of the response counts, or "" if it names none."""
    for prefix in _ENDS.values():
        if response.startswith(prefix):
            return response.removeprefix(prefix)
    return response.partition(" ")[2]


def unanswered_in(world: World, prefix: Sequence[Item]) -> Inconclusive | None:
    """Return why a finished run could not have found a bug, judging by the responses to its requests, or
    None if it could.
    """
    seen = Exercise(1, startup_wait_seconds=_startup_wait(prefix))
    diagnostics = diagnostics_of(world)
    _note_responses(seen, world, diagnostics)
    _note_exit_series(seen, diagnostics)
    return seen.inconclusive


def _http_responses(world: World) -> dict[str, int]:
    """Count the responses that external clients got, in a world that recognizes calls."""
    calls = calls_of(world)
    requests = calls.now().at_the_edge() if calls is not None else ()
    return dict(Counter(f"{call.status} {call.label}" if call.status else "" for call in requests))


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
    if (kind := kind_of(external)) is not None and kind.label and not kind.stored_label:
        return INPUT, kind.name
    rows = BY_LABEL.get(external.label)
    if external.is_input and rows and rows[0].role is Role.SCHEDULING:
        return INPUT, f"{external.label} (input)"  # The plain label counts what the search adds.
    if external.kind == Kind.INJECT:
        return INPUT, external.label
    return FAULT, external.kind.name.lower()
