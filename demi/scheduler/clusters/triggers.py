"""Recognize awaited events as they happen, and make the triggers of the injections that follow them."""

from __future__ import annotations

from collections import Counter
from dataclasses import replace
from typing import NamedTuple

from demi.core.clusters.triggers import (
    After,
    AtElection,
    AtEvent,
    AtStep,
    AwaitedEvent,
    StepKind,
    Trigger,
)
from demi.core.events import FIRST_EXTERNAL, REST, External
from demi.core.locations import WORKLOAD_CLIENT
from demi.core.log_lines import classify_line, has_line
from demi.core.world import Step
from demi.faults.clusters.load import read_listed
from demi.faults.clusters.roles import Message
from demi.faults.clusters.run_recorder import RunRecorder, classify_message
from demi.faults.clusters.step_kinds import (
    ElectionCount,
    Output,
    ServerStep,
    StepClassifier,
    is_cut_off,
)
from demi.faults.recognize import is_fault, stops_node
from demi.machine.tcp import ACCEPTED, CONNECT, FIN, REFUSED, RESET, ROOM
from demi.scheduler.clusters.recent_steps import RecentSteps, SeenStep
from demi.scheduler.clusters.roles import RoleMap
from demi.scheduler.session import Session

_WITHOUT_DATA = frozenset({ACCEPTED, FIN, REFUSED, RESET, ROOM})
"""A new connection is left out, since the message that has to wait for it was sent in the same step."""
MAX_EARLIER_TRIGGERS = 64
STEP_PATIENCE_SILENCES = 6
"""A kind of step may first need an election, and so is awaited for so many of a leader's silences more."""


class _Fired(NamedTuple):
    """The trigger that has last been awaited, and when it came."""

    trigger: Trigger | None
    moment: After


def _is_bookkeeping(external: External) -> bool:
    """Return whether an input only steers the clients or the schedule, and so has no trigger."""
    return external.label == REST and read_listed(external) is None


class TriggerWatch:
    """Is told of each step of a run, after the run's recorder.

    Attributes:
        server_step: The kind of the last step, if it has one and its server can reach another.
        last_trigger: That of the latest wait, if its event has come.
        met_events: The events of all waits that have come.
    """

    def __init__(self, session: Session, recorder: RunRecorder) -> None:
        self._session = session
        self._world = session.world
        self._recorder = recorder
        self.classifier = StepClassifier({*self._world.names} - {WORKLOAD_CLIENT})
        self.server_step: ServerStep | None = None
        self._counts = Counter[StepKind]()
        self._claim_count = recorder.tracker.claim_count
        self._leader = self._former_leader = recorder.tracker.leader_name
        self._step: Step | None = None
        self._message: Message | None = None
        self._injected_at = self._began = recorder.moment.seconds
        self.last_trigger: Trigger | None = None
        self.met_events: dict[str, None] = {}
        self.elections = ElectionCount()
        self._fired: _Fired | None = None
        self._earlier: tuple[Trigger, ...] = ()
        self._has_injected = False
        self._recent = RecentSteps()

    def note_step(self, step: Step, message: Message | None) -> None:
        self._step, self._message, tracker = step, message, self._recorder.tracker
        self._former_leader, self._leader = self._leader, tracker.leader_name or self._leader
        is_claim = tracker.claim_count > self._claim_count
        self._claim_count = tracker.claim_count
        if step.event[0] >= FIRST_EXTERNAL:
            self._note_injection(self._world.external(step.event))
            return
        if self._has_injected:
            self._fired = None
            self._has_injected = False
        output = Output(bool(step.log), is_claim, tracker.claim_count > 0)
        self.server_step = self._classify(step, message, output)
        if self.server_step is not None:
            self._counts[self.server_step.kind] += 1
            self.elections.note_step(self.server_step)
        elected = self._leader if self._leader != self._former_leader else ""
        number = self._session.steps
        seconds = self._recorder.moment.seconds
        actor = self._world.names[step.event[1]]
        self._recent.add(
            SeenStep(number, seconds, actor, step.log, message, self.server_step, elected)
        )

    def _note_injection(self, external: External) -> None:
        self.server_step = None
        if not _is_bookkeeping(external):
            self._injected_at = self._recorder.moment.seconds
        if is_fault(external):
            self.classifier.note_fault()
            self.elections.note_fault()
        if stops_node(external):
            self.classifier.note_stop(external.nodes[0])

    def _classify(self, step: Step, message: Message | None, output: Output) -> ServerStep | None:
        world = self._world
        servers = self.classifier.servers
        server = world.names[step.event[1]]
        if server not in servers or not (step.sent or step.cut_off or step.log):
            return None
        is_transport = message and (message.label in _WITHOUT_DATA or message.label == CONNECT)
        # A client's connection can wake a server whose timer is due.
        if is_transport and message and message.sender in servers and not output.is_claim:
            return None
        sent = (one for one in step.sent if one not in step.lost)
        receivers = {world.names[one[1]] for one in sent if world.label(one) not in _WITHOUT_DATA}
        # A datagram to a server that is cut off is dropped at once, but is still part of a broadcast.
        receivers.update(world.names[receiver] for _, receiver, _ in step.cut_off)
        cause = message.sender if message else ""
        now = self._recorder.moment.seconds
        found = self.classifier.classify(server, cause, receivers, now, output)
        faults = self._session.log.entry.faults
        return None if found and faults and is_cut_off(server, servers, faults) else found

    def begin_wait(self) -> None:
        """Count the steps of each kind from now on."""
        now = self._recorder.moment.seconds
        fired = self._fired
        self._earlier = ()
        if fired is not None and fired.trigger is not None and not self._has_injected:
            # One wait follows another, and the next injection needs both.
            after = fired.trigger.after._replace(delay=After(now - fired.moment.seconds))
            latest = fired.trigger._replace(after=after, earlier=())
            self._earlier = (*fired.trigger.earlier, latest)[-MAX_EARLIER_TRIGGERS:]
        else:
            self._began = now
        self.server_step = self.last_trigger = None
        self._counts.clear()

    def extend_patience(self, awaited: AwaitedEvent, seconds: float) -> float:
        if isinstance(awaited, AtStep):
            return seconds + STEP_PATIENCE_SILENCES * self.classifier.silence_seconds
        return seconds

    def has_come(self, awaited: AwaitedEvent, roles: RoleMap) -> bool:
        """Return whether the last step is the event of a trigger."""
        if isinstance(awaited, AtStep):
            return self.has_step(awaited)
        if isinstance(awaited, AtElection):
            return self._leader != self._former_leader
        if not awaited.link:
            lines = self._step.log if self._step else ()
            return has_line(map(classify_line, lines), awaited.kind)
        sender, receiver = (roles[node] for node in awaited.link)
        message = self._message
        return message is not None and classify_message(message) == (sender, receiver, awaited.kind)

    def has_step(self, awaited: AtStep) -> bool:
        found = self.server_step
        return bool(
            found and found.kind is awaited.kind and self._counts[found.kind] >= awaited.nth
        )

    def mark(self, awaited: AwaitedEvent) -> Trigger:
        """Note that the last step has ended the wait, and return the trigger for the next injections."""
        assert self._step is not None
        self.met_events[str(awaited)] = None
        actor = self._world.names[self._step.event[1]]
        source = self._message.sender if self._message else ""
        if isinstance(awaited, AtStep) and self.server_step is not None:
            awaited = awaited._replace(nth=self._counts[awaited.kind])
            source = self.server_step.source
        elif isinstance(awaited, AtElection):
            actor = self._leader
            source = ""
        elif isinstance(awaited, AtEvent) and awaited.link:
            awaited = awaited._replace(link=(source, actor))
        now = self._recorder.moment
        began = max(self._began, self._injected_at)
        pause = began - self._injected_at
        waited = now.seconds - began
        trigger = Trigger(awaited, self._session.steps, actor, source, pause, waited, self._earlier)
        self._earlier = ()
        self._fired = _Fired(trigger, now)
        self._has_injected = False
        self.last_trigger = trigger
        return trigger

    def mark_absent(self) -> None:
        """Note that the next injections come by time, since the event of their trigger has not come."""
        self._fired = _Fired(None, self._recorder.moment)
        self._has_injected = False

    def forget(self) -> None:
        self._fired = None

    def with_trigger(self, external: External) -> External:
        """Return an injection that is about to happen, with the trigger of the wait that has preceded it.

        One that is repeated by time keeps its recorded trigger only if that event has come again.
        """
        if _is_bookkeeping(external):
            return external
        if self._fired is None:
            if external.cue is None:
                return external
            return replace(
                external, cue=self._recent.confirm(external.cue, self._recorder.moment.seconds)
            )
        trigger, moment = self._fired
        if trigger is not None and not self._has_injected:
            now = self._recorder.moment
            seconds = now.seconds - moment.seconds
            delay = After(seconds) if seconds else After(0.0, now.events - moment.events)
            trigger = trigger._replace(after=trigger.after._replace(delay=delay))
        self._fired = _Fired(trigger, moment)
        self._has_injected = True
        return replace(external, cue=trigger)
