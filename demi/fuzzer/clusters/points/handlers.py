"""Name the function of a worker that a fault has interrupted, which tells two bugs with one symptom apart.

The *handler* is the function in which the stack of the next request leaves that of the request which has
fetched the job. So the helpers that a handler calls do not count, and neither does the loop that calls it.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress

from demi.core.branching import share_start, starting_cold
from demi.core.errors import DemiError
from demi.core.events import Event, number
from demi.core.locations import WORKLOAD_CLIENT
from demi.core.target import SteadyClients
from demi.core.world import Step
from demi.faults import kinds
from demi.faults.recognize import kind_of_entry
from demi.fuzzer.clusters.conclusion import MAX_STEPS
from demi.fuzzer.clusters.points.request_log import RequestLog, RequestVisit
from demi.interpose.processes.world import processes
from demi.scheduler.clusters.executor import FixedInstructions
from demi.scheduler.clusters.instructions import FollowItems, Proceed
from demi.scheduler.clusters.roles import Cluster, list_fixed
from demi.scheduler.execute import Subject, execute
from demi.scheduler.outcome import Observer, Observers
from demi.scheduler.replay import StrictReplay
from demi.scheduler.session import Session
from demi.scheduler.strategies.base import Strategy
from demi.trace.model import Entry, Trace

HEALTHY_SECONDS = 10.0
"""A run without faults shows within so long which request follows which. It is a guess."""


def name_handler(visits: Sequence[RequestVisit], last: int) -> str:
    """Return the handler that a worker is in after the request at `last` of its own visits, or ""."""
    fetches = [one for one in visits[: last + 1] if one.gets_value and not one.sends_value]
    if not fetches:
        return ""
    fetching = _list_frames(fetches[-1])
    for visit in *visits[last + 1 : last + 2], visits[last]:
        if (frames := _list_frames(visit)) != fetching:
            return _find_parting(fetching, frames)
    return _function_of(fetching[-2:][0]) if fetching else ""


def _list_frames(visit: RequestVisit) -> Sequence[str]:
    """Return the frames of a request, outermost first."""
    return (visit.callers.own or visit.callers.stack)[::-1]


def _function_of(frame: str) -> str:
    return frame.partition(" (")[0].partition("+")[0]


def _find_parting(fetching: Sequence[str], frames: Sequence[str]) -> str:
    """Return the outermost function that only the second stack has, or else that in which both part."""
    shared = {*map(_function_of, fetching)}
    own = [name for name in map(_function_of, frames) if name not in shared]
    parting = [frame for frame in frames if frame not in fetching]
    return own[0] if own else _function_of(parting[0]) if parting else ""


def _list_interruptions(trace: Trace, clients: SteadyClients) -> dict[int, str]:
    """Return the worker that each step stops or pauses."""

    def interrupts(entry: Entry) -> bool:
        kind = kind_of_entry(entry) if entry.is_external else None
        return kind is not None and (kind.needs_restart or kind in (kinds.PAUSE, kinds.FREEZE))

    return {
        step: entry.name.node
        for step, entry in enumerate(trace)
        if interrupts(entry) and entry.name.node in clients.possible_workers
    }


def find_handlers(subject: Subject, trace: Trace) -> set[str]:
    """Return the handlers that the crashes and pauses of a trace interrupt. This makes two short runs."""
    profile = subject.target.profile(subject.config)
    seed = trace.header.seed
    clients = profile.steady_clients
    if clients is None or subject.world.capabilities.how != "processes":
        return set()
    if not (interruptions := _list_interruptions(trace, clients)):
        return set()
    with suppress(DemiError):
        share_start(subject.world, None)
        session = subject.session(seed)
        orders = FollowItems(number(profile.prefix), subject.target), Proceed(HEALTHY_SECONDS)
        strategy = FixedInstructions(
            session, Cluster(list_fixed(profile), clients=profile.steady_clients), orders
        )
        healthy = _list_requests(subject, clients, session, strategy, MAX_STEPS)
        if not any(visit.gets_value for visit in healthy):
            return set()
        share_start(subject.world, trace.header.shared_start)
        steps = max(interruptions)
        replay = StrictReplay(trace, subject.world, steps)
        sent = _list_requests(subject, clients, subject.session(seed), replay, steps, replay)
        earlier = (
            [one for one in sent if one.node == node and one.step < step]
            for step, node in interruptions.items()
        )
        return {_name_like(healthy, visits[-1]) for visits in earlier if visits} - {""}
    return set()


def _name_like(healthy: Sequence[RequestVisit], last: RequestVisit) -> str:
    """Return the handler that follows a request like `last` in a healthy run, preferably within a job."""
    alike = [one for one in healthy if one.place == last.place]
    if not alike:  # It is made only after a fault.
        return _function_of(_list_frames(last)[-2:][0]) if _list_frames(last) else ""
    example = min(alike, key=lambda one: (not (one.gets_value or one.sends_value), one.distance))
    own = [one for one in healthy if one.node == example.node]
    return name_handler(own, own.index(example))


class _RequestWatcher:
    """An observer that tells a `RequestLog` of each step."""

    def __init__(self, session: Session, log: RequestLog) -> None:
        self._session = session
        self._log = log

    def began(self, boot: Step) -> None: ...

    def before(self, event: Event, enabled: Sequence[Event]) -> None:
        self._log.begin_step(self._session.steps, event)

    def after(self, step: Step) -> None:
        if self._session.world.names[step.event[1]] == WORKLOAD_CLIENT:
            self._log.note_client_lines(step.log)


def _list_requests(
    subject: Subject,
    clients: SteadyClients,
    session: Session,
    strategy: Strategy,
    steps: int,
    *observers: Observer,
) -> list[RequestVisit]:
    world = processes(subject.world)
    assert world is not None
    log = RequestLog(world, clients)
    workers = [host for host in world.kernel.hosts if host.name in clients.possible_workers]
    observer = Observers(*observers, _RequestWatcher(session, log))
    try:
        for worker in workers:
            worker.lasting_on_call = lambda thread: None
            worker.lasting_on_send = log.note_send
        with starting_cold(subject.world):
            execute(
                subject, strategy, session.seed, steps=steps, observer=observer, session=session
            )
    finally:
        for worker in workers:
            worker.on_call = worker.lasting_on_call = worker.lasting_on_send = None
    return log.visits
