"""Implement `demi.Serial()` for any system: concurrent inputs must behave like some sequential order.

The system itself takes the place of the model that `demi.Linearizable` needs. Each operation is
attributed to the input that started it. A second world of the same target then runs those inputs in
other orders, each after the previous operation has ended and no message is in flight.

Checking stops at the first fault, at an input that starts no operation, or when too many operations
overlap to try all orders. A timer that fires between two operations, such as a lease expiry, fires
between them in the other orders too.

`demi/history/request_history.py` searches for the order. Web applications have their own check, which
also compares tables.
"""

from __future__ import annotations

import json
import os
import re
import weakref
from collections.abc import Callable, Sequence
from dataclasses import replace
from typing import Any, NamedTuple

from demi.core.errors import TargetError
from demi.core.events import FIRST_EXTERNAL, Event, External, Kind
from demi.core.invariant import Detail, View
from demi.core.world import SECONDS, World, due_of, with_resolved_name
from demi.faults import kinds
from demi.history.invariants import history_of, read_new_events
from demi.history.operations import FAIL, INFO, INVOKE, OK, ClientEvent, brief
from demi.history.request_history import (
    AnsweredRequest,
    HistoryJudge,
    HistoryLimit,
    UnsteadyService,
    parts_of,
)
from demi.history.serial import (
    BACK_TO_BACK,
    CLOCK_SHIFT_SECONDS,
    PLAIN,
    HttpResult,
    Scenario,
    ServiceRequest,
    ServiceRun,
)
from demi.history.serial_report import SerialViolation
from demi.history.serial_runs import AT_ONCE_MAX

INPUTS_MAX = 3000  # that are repeated to judge one history; some hundred orders of a long one
STEPS_MAX = 2000  # events until an operation has ended
KNOWN_MAX = 20_000  # serial runs that are kept
STATUSES = {OK: 200, FAIL: 409}  # 409: nothing was done, or nothing that can be seen
PASSES = "time passes"


class _FiredTimer(NamedTuple):
    """A timer that fired, as a node of a linked list.

    Attributes:
        moment: The number of the invariant check before which it fired.
        before: The timer that fired previously, if any.
    """

    moment: int
    node: str
    label: str
    before: _FiredTimer | None


class _RepeatedOperation(NamedTuple):
    """A client operation and the input that started it.

    Attributes:
        sent: The number of the invariant check before which it started.
        answered: The number of the check before which it ended, or 0 if it has not.
    """

    external: External
    process: str
    f: str
    asked: str
    sent: int
    answered: int = 0
    status: int = 0
    value: Any = None


class _Past(NamedTuple):
    """The state that the `InputOrders` invariant carries between steps: the client operations, inputs and
    timers of the run so far.

    Attributes:
        last: The last event seen.
        calm: Whether no message was in flight after it.
        waiting: The inputs that have not started an operation yet.
        open: For each client with an unfinished operation, that operation's index.
        fired: The last timer that fired.
        over: Why the rest of the run can no longer be checked, or "".
    """

    progress: Any = ()
    moment: int = 0
    last: Event | None = None
    calm: bool = False
    waiting: tuple[External, ...] = ()
    operations: tuple[_RepeatedOperation, ...] = ()
    open: tuple[tuple[str, int], ...] = ()
    fired: _FiredTimer | None = None
    overlapped: bool = False
    over: str = ""


class InputOrders:
    """An invariant: clients get the responses that some sequential order of the inputs would give.

    `world` is the world being checked, and `make` creates another world of the same system.
    """

    name = "Serial"
    doc = "some order of the same inputs, one after the other, gives the clients the same answers"
    local = False

    def __init__(self, world: World, make: Callable[[], World]) -> None:
        self._world: Any = world
        self._runs = _InputRuns(make)
        self._asked = False
        weakref.finalize(self, self._runs.close)

    def premise(self, view: View) -> bool:
        """Return whether any operations have overlapped; see `Conditional`."""
        return self._asked

    def start(self) -> _Past:
        """Return the initial memory, with no operations and no timers."""
        return _Past()

    def check(self, view: View, memory: _Past) -> tuple[_Past, Detail | None]:
        """Once overlapping operations have all ended, check that a sequential order explains them."""
        view.ask_every_step()
        if memory.over:
            return memory, None
        ended = sum(operation.answered > 0 for operation in memory.operations)
        past = self._update_memory(view, memory)
        if past.over or past.open or past.waiting or not past.overlapped:
            return past, None
        if sum(operation.answered > 0 for operation in past.operations) == ended:
            return past, None
        self._asked = True
        return self._check_operations(past)

    # ---- what happened

    def _update_memory(self, view: View, past: _Past) -> _Past:
        """Return the memory updated with the last event and the clients' new history entries."""
        event: Event = self._world.current.event
        progress, events = read_new_events(view, past.progress, history_of)
        past = past._replace(progress=progress, moment=past.moment + 1)
        source = None
        if event != past.last and event[1] >= 0:
            if event[0] >= FIRST_EXTERNAL:
                source = self._world.external(event)
                if source.kind != Kind.INJECT:
                    return past._replace(over="a fault happened")
            elif event[0] == Kind.TIMER:
                label = self._world.label(event)
                timer = _FiredTimer(past.moment, view.names[event[1]], label, past.fired)
                past = past._replace(fired=timer)
        past = past._replace(last=event)
        if source is not None:
            (node,) = source.nodes
            begins = any(name == node and other.type == INVOKE for name, other in events)
            busy = any(process.partition("/")[0] == node for process, _ in past.open)
            if not begins and not busy:  # else the client does one thing at a time
                past = past._replace(waiting=(*past.waiting, source))
        for node, client_event in events:
            past = (
                _record_start(past, node, client_event, source)
                if client_event.type == INVOKE
                else _record_end(past, client_event)
            )
            if past.over:
                return past
        if not past.operations:
            enabled = self._world.enabled()
            past = past._replace(calm=not enabled or enabled[0][0] != Kind.DELIVER)
        return past

    # ---- judging

    def why_stopped(self, memory: _Past) -> str:
        """Return why the rest of a run was not checked, or ""; see `StopsChecking`."""
        return memory.over

    def _check_operations(self, past: _Past) -> tuple[_Past, Detail | None]:
        """Search for a sequential order that explains the operations; return a violation if there is none."""
        why = None
        for exact in (False, True):
            parts = parts_of(_history(past, exact))
            if any(len(part.at_once) > AT_ONCE_MAX for part in parts):
                return past._replace(over=f"more than {AT_ONCE_MAX} inputs overlapped"), None
            try:
                fault = HistoryJudge(self._runs, INPUTS_MAX).explain(parts)
            except HistoryLimit:
                return past._replace(over="the inputs had too many orders"), None
            except UnsteadyService:
                return past._replace(over="equal sequential runs gave different results"), None
            if fault is None:
                return past, None
            why = why or fault.why
        assert why is not None
        nodes = dict.fromkeys(operation.external.nodes[0] for operation in past.operations)
        text = why.text.replace("requests", "operations")
        return past, Detail(tuple(nodes), text, why.key, rows=_rows(why))


def _record_start(past: _Past, node: str, event: ClientEvent, source: External | None) -> _Past:
    """Record the start of an operation; raise TargetError unless it has an input of its own."""
    mine = [waiting for waiting in past.waiting if waiting.nodes == (node,)]
    if source is None or source.nodes != (node,) or source in past.waiting:
        if not mine:
            raise TargetError(
                f"the operation {event.f!r} of {event.process} was not started by an input",
                remedy=(
                    "demi.Serial() repeats inputs, so each input must start at most one "
                    "operation; otherwise check against a model, as in "
                    "demi.Linearizable(demi.Register())"
                ),
            )
        if len(mine) > 1:
            return past._replace(over="it was unclear which input had begun an operation")
        source = mine[0]
        past = past._replace(
            waiting=tuple(waiting for waiting in past.waiting if waiting is not source)
        )
    if any(operation.external == source for operation in past.operations):
        raise TargetError(
            f"the input {source.label} of {node} began two operations",
            remedy="demi.Serial() repeats inputs, so each input must start at most one operation",
        )
    if not past.operations and not past.calm:
        return past._replace(over="an input came while the system was still starting")
    inside = ", ".join(brief(part) for part in (event.key, event.value) if part is not None)
    begun = _RepeatedOperation(
        source, event.process, event.f, f"{event.process}: {event.f}({inside})", past.moment
    )
    return past._replace(
        operations=(*past.operations, begun),
        open=(*past.open, (event.process, len(past.operations))),
        overlapped=past.overlapped or bool(past.open),
    )


def _record_end(past: _Past, event: ClientEvent) -> _Past:
    """Record the end of an operation; an unknown outcome ends the checking."""
    index = next((position for process, position in past.open if process == event.process), None)
    if index is None or event.type == INFO:  # it may happen later, or never
        return past._replace(over="the outcome of an operation was unknown")
    value = event.value if event.type == OK else None
    done = past.operations[index]._replace(
        answered=past.moment, status=STATUSES[event.type], value=value
    )
    return past._replace(
        operations=(*past.operations[:index], done, *past.operations[index + 1 :]),
        open=tuple(pair for pair in past.open if pair[1] != index),
    )


def _history(past: _Past, exact: bool) -> list[AnsweredRequest]:
    """Return the operations, and the timers that fired between them, in order of their start.

    With `exact`, timers that fired during operations are included too, which allows more orders.
    Otherwise they fire after those operations if they are still armed.
    """
    rows: list[tuple[int, int, dict[str, object], HttpResult]] = []
    for operation in past.operations:
        request: dict[str, object] = {
            "node": operation.external.nodes[0],
            "label": operation.external.label,
        }
        request |= {"args": operation.external.args, "nth": operation.external.nth}
        # odd moments are behind them
        begun = 2 * operation.sent
        ended = 2 * operation.answered
        answer = HttpResult(
            operation.f, operation.status, operation.value, begun, ended, operation.asked
        )
        rows.append((begun, ended, request, answer))
    fired = list[tuple[int, list[str]]]()
    timer = past.fired
    while timer is not None:
        fired.append((timer.moment, [timer.node, timer.label]))
        timer = timer.before
    groups: dict[int, list[list[str]]] = {}
    ends = {ended for _, ended, _, _ in rows}
    last = 0
    group = 1
    for moment, name in reversed(fired):
        over = max((ended for begun, ended, _, _ in rows if begun < 2 * moment <= ended), default=0)
        if over and not exact:
            group = over + 1
        elif moment > last + 1 or 2 * last in ends or group % 2:  # else it follows at once
            group = 2 * moment
        groups.setdefault(group, []).append(name)
        last = moment
    for moment, names in groups.items():
        answer = HttpResult(PASSES, 200, None, moment, moment, PASSES)
        rows.append((moment, moment, {"fired": names}, answer))
    rows.sort(key=lambda row: row[:2])
    return [
        AnsweredRequest(
            {"at": index, "operation": answer.operation, "method": "", "made": [], **request},
            answer,
        )
        for index, (_, _, request, answer) in enumerate(rows)
    ]


def _rows(why: SerialViolation) -> tuple[tuple[str, str, str], ...]:
    """Return the table rows of a violation for display, omitting those in which time merely passes, and
    replacing the statuses 200 and 409 with `ok` and `fail`.
    """
    return tuple(
        (word, asked, re.sub(r"^200\b", OK, re.sub(r"^409\b", FAIL, told)))
        for word, asked, told in why.rows
        if asked != PASSES
    )


class _InputRuns:
    """A `SerialRun` that executes inputs sequentially in a second world, and caches the results."""

    def __init__(self, make: Callable[[], World]) -> None:
        self._make = make
        self._world: Any = None
        self._owner = 0
        self._known: dict[str, tuple[HttpResult, ...]] = {}

    def close(self) -> None:
        """Close the second world; the next run creates a new one."""
        if self._world is not None and self._owner == os.getpid():
            self._world.close()
        self._world = None

    def __call__(self, program: Scenario, order: tuple[int, ...], how: int) -> ServiceRun:
        """Run a scenario's inputs sequentially in the given order, or take the result from the cache."""
        asked = (*program.first, *(program.at_once[index] for index in order), *program.then)
        key = json.dumps([how, [{**request, "at": 0} for request in asked]], sort_keys=True)
        if key not in self._known:
            if len(self._known) >= KNOWN_MAX:
                self._known.clear()
            self._known[key] = self._run(asked, how)
        return ServiceRun(self._known[key], (), ())

    def _run(self, asked: Sequence[ServiceRequest], how: int) -> tuple[HttpResult, ...]:
        """Reset the second world, run the inputs sequentially, and return their results."""
        if self._world is None or self._owner != os.getpid():
            self._world, self._owner = self._make(), os.getpid()
        world = self._world
        seed = max(how, PLAIN)
        failed = world.reset(seed).failure is not None
        self._deliver()
        if seed:
            self._advance_clocks(seed * CLOCK_SHIFT_SECONDS)
        answers = []
        for request in asked:
            nothing = HttpResult(request["operation"], 0)
            if "fired" in request:
                for node, label in request["fired"]:
                    self._fire(node, label)
                answers.append(replace(nothing, status=200))
                continue
            answer = None if failed else self._run_operation(request)
            failed = failed or answer is None
            answers.append(answer or nothing)
            if how != BACK_TO_BACK:
                self._deliver()
        return tuple(answers)

    def _advance_clocks(self, seconds: float) -> None:
        """Advance the clocks of all nodes by `seconds`, if the world supports that."""
        for name in self._world.names:
            skew = kinds.SKEW.at(name, args={SECONDS: seconds})
            if with_resolved_name(self._world, skew).is_input:
                return
            try:
                (event,) = self._world.offer((skew,))
            except TargetError:
                return
            self._world.step(event)

    def _run_operation(self, request: ServiceRequest) -> HttpResult | None:
        """Inject one input and run until its operation ends; return the result, or None if it never does."""
        world = self._world
        view = self._world.observe()
        node = world.names.index(request["node"])
        before = len(self._events(view, node))
        external = External(
            Kind.INJECT, (request["node"],), request["label"], request["args"], request["nth"]
        )
        (event,) = world.offer((external,))
        if not world.allowed(event) or world.step(event).failure is not None:
            return None
        for _ in range(STEPS_MAX):
            new = self._events(view, node)[before:]
            end = next(
                (
                    client_event
                    for client_event in new
                    if client_event.type != INVOKE and client_event.process == new[0].process
                ),
                None,
            )
            if end is not None:
                value = end.value if end.type == OK else None
                return HttpResult(
                    new[0].f, STATUSES.get(end.type, 0), value, asked=_text_of(request, new[0])
                )
            enabled = [candidate for candidate in world.enabled() if candidate[0] < FIRST_EXTERNAL]
            if not enabled:
                return None
            following = enabled[0]
            if following[0] == Kind.TIMER:
                following = min(enabled, key=lambda timer: due_of(world, timer))
            if world.step(following).failure is not None:
                return None
        return None

    @staticmethod
    def _events(view: View, node: int) -> Sequence[ClientEvent]:
        """Return the client history of a node, which is empty while it is down."""
        state = view.state(node)
        return () if state is None else history_of(state)

    def _deliver(self) -> None:
        """Deliver messages in the default order until none is in flight."""
        for _ in range(STEPS_MAX):
            enabled = self._world.enabled()
            if not enabled or enabled[0][0] != Kind.DELIVER:
                return
            if self._world.step(enabled[0]).failure is not None:
                return

    def _fire(self, node: str, label: str) -> None:
        """Fire a node's timer with this label, if it is armed, and deliver what it sends."""
        world = self._world
        for event in world.enabled():
            if (
                event[0] == Kind.TIMER
                and world.names[event[1]] == node
                and world.label(event) == label
            ):
                world.step(event)
                self._deliver()
                return


def _text_of(request: ServiceRequest, begun: ClientEvent) -> str:
    """Format an operation for a report, as in `n1/c1: put(x, 1)`."""
    inside = ", ".join(brief(part) for part in (begun.key, begun.value) if part is not None)
    process = f"{request['node']}/{begun.process}" if begun.process else request["node"]
    return f"{process}: {begun.f}({inside})"
