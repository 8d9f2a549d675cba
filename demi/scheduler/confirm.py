"""Check whether a violation that was found with service models also occurs with the real services.

A model may allow behaviour that its service never shows. As in counterexample-guided abstraction
refinement (Clarke et al., CAV 2000), the same schedule is therefore run against the real service.
If the violation disappears, the first response that differs shows what is wrong with the model.

The events keep their order. What a model did within one step takes the real service several
messages, which are delivered as early as possible. A response whose outcome the scheduler chose
later is delivered at that later point.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterator, Sequence
from dataclasses import dataclass

from demi.core.calls import Call, CallTree
from demi.core.events import Event, Kind
from demi.core.same_failure import is_same_violation
from demi.core.world import Step, SupportsCalls, World, supports
from demi.scheduler.execute import Choices, Scripted, Subject, execute
from demi.scheduler.record import Namer, Taken
from demi.scheduler.replay import replay
from demi.trace.model import Entry, Trace

CONFIRMED = "confirmed"
SPURIOUS = "spurious"
UNDECIDED = "undecided"
DELIVER = int(Kind.DELIVER)
EXTRA_STEPS = 1_000  # real services exchange messages that their models skip


@dataclass(frozen=True, slots=True)
class Confirmation:
    """The result of repeating a run with the real services.

    Attributes:
        verdict: `CONFIRMED`, `SPURIOUS` or `UNDECIDED`.
        text: A one-sentence explanation.
        choices: If confirmed, the schedule of the real run.
    """

    verdict: str
    text: str
    choices: tuple[Taken, ...] = ()


class _RealServicesStrategy:
    """A strategy that follows a trace in a world where the modelled nodes are real services."""

    name = "services"
    offers = True

    def __init__(self, trace: Trace, modeled: Sequence[str]) -> None:
        self._plan = list(trace.entries)
        self._modeled = modeled
        self._deferred_calls = {
            _call_id(entry) for entry in trace.entries if entry.name.peer in modeled
        }  # the calls whose response was a separate event in the trace

    def begin(self, world: World, seed: int, boot: Step) -> bool:
        """Start a run, and find the nodes that were models in the trace."""
        self._world = world
        self._namer = Namer(world, boot)
        self._modeled_nodes = {world.names.index(name) for name in self._modeled}
        assert supports(world, SupportsCalls)  # only services have models
        self._packet = world.packet
        return True

    def choose(self, enabled: Sequence[Event], last: Step | None) -> Event | None:
        """Return a message that the model handled internally, or else the trace's next possible event.

        After the trace's end, deliver the remaining messages.
        """
        if last is not None:
            self._namer.happened(last)
        messages = enabled[: bisect_left(enabled, (DELIVER + 1, -1, -1, -1))]
        own = next((message for message in messages if self._was_inside_model(message)), None)
        if own is not None:
            return own
        while self._plan:
            event = self._find(self._plan.pop(0), messages)
            if event is not None and self._world.allowed(event):
                return event
        return messages[0] if messages else None

    def _was_inside_model(self, event: Event) -> bool:
        """Return whether a message had no delivery step of its own in the run with models, because it
        goes to a modelled service or is that service's immediate response.
        """
        _, receiver, sender, _ = event
        if receiver in self._modeled_nodes:
            return True
        return (
            sender in self._modeled_nodes and self._packet(event).call not in self._deferred_calls
        )

    def _find(self, entry: Entry, messages: Sequence[Event]) -> Event | None:
        """Return the event that corresponds to a trace entry in the world with real services, or None."""
        if entry.is_external:
            found: Event = self._world.offer((entry.external(),))[0]
            if not self._world.allowed(found):
                self._world.withdraw(found)
            return found
        if entry.name.peer in self._modeled:
            call = _call_id(entry)
            self._deferred_calls.discard(call)
            return next(
                (message for message in messages if self._packet(message).call == call), None
            )
        return self._namer.find(entry.id)

    def draw(self, kind: str, bound: int) -> int:
        """Return 0, since this strategy makes no random choices."""
        return 0


class _CallLogLengths:
    """An observer that records the length of the call log after each step, in `ends`."""

    def __init__(self, world: World) -> None:
        assert supports(world, SupportsCalls)  # only services have models
        self._world = world
        self.ends: list[int] = []

    def began(self, boot: Step) -> None:
        """Discard the lengths of the previous run."""
        self.ends.clear()

    def before(self, event: Event, enabled: Sequence[Event]) -> None:
        """Do nothing, since the call log is measured after each step."""

    def after(self, step: Step) -> None:
        """Record the length of the call log after a step."""
        self.ends.append(len(self._world.calls.notes))


def confirm(modeled: Subject, trace: Trace, real: Subject) -> Confirmation:
    """Check whether a violation that was found with service models also occurs with the real services,
    and return whether it is confirmed, spurious or undecided.

    `modeled` and `real` are the target with and without its models. Raises DivergenceError if the
    trace does not replay with the models.
    """
    wanted = trace.violation
    seed = trace.header.seed
    assert wanted is not None
    names = sorted(modeled.world.models)  # type: ignore[attr-defined]
    services = ", ".join(names)
    strategy = _RealServicesStrategy(trace, names)
    choices = Choices(real.world)
    steps = len(trace) + EXTRA_STEPS
    seen = execute(real, strategy, seed, steps=steps, observer=choices).violation
    if seen is not None and is_same_violation(wanted, seen):
        text = f"the same violation occurs with the real {services}, at step {seen.step + 1}"
        return Confirmation(CONFIRMED, text, tuple(choices.taken))
    with_services: CallTree = real.world.observe().calls
    schedule = replay(modeled, trace).choices
    moments = _CallLogLengths(modeled.world)
    execute(modeled, Scripted(schedule), seed, observer=moments)
    for call, difference in _differing_responses(
        modeled.world.observe().calls, with_services, names
    ):
        step = bisect_left(moments.ends, call.sent) + 1
        return Confirmation(
            SPURIOUS,
            f"the violation does not occur with the real {call.server}; at step {step}, {difference}",
        )
    text = f"it does not occur with the real {services}, although all responses match the model"
    return Confirmation(UNDECIDED, text)


def _differing_responses(
    modeled: CallTree, real: CallTree, names: Sequence[str]
) -> Iterator[tuple[Call, str]]:
    """Yield the calls to which a model and its service responded differently, each with a description."""
    for call in modeled:
        if call.server not in names or not call.given:
            continue
        other = real.find(call.id)
        if other is None or not other.given:
            continue
        status, body = modeled.answer_of(call.reply)
        real_status, real_body = real.answer_of(other.reply)
        if status != real_status or (body is not None and body != real_body):
            difference = f"{status} {body}" if status == real_status else str(status)
            truth = f"{real_status} {real_body}" if status == real_status else str(real_status)
            yield (
                call,
                (
                    f"the model answers {call.label} with {difference}, but {call.server} answers "
                    f"with {truth}"
                ),
            )


def _call_id(entry: Entry) -> str:
    """Return the id of the call that a message belongs to, or an empty string."""
    return str(entry.msg.get("call", "")) if isinstance(entry.msg, dict) else ""
