"""Does a violation that was found with models of services show with the services themselves?

After counterexample-guided abstraction refinement (Clarke, Grumberg, Jha, Lu, Veith, CAV 2000): a
model may allow what its service never does, so a run found with it is a claim, and the same schedule with the
real service decides it; where the two part says what is wrong with the model.

The schedule keeps its order.  What a model did at once takes the service some messages, which come as soon as
they can; an outcome that was chosen later arrives where it was chosen.  Not here: models
(`demi/interpose/service_model.py`), saying it (`demi/console/hunt.py`).
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterator, Sequence
from dataclasses import dataclass

from demi.core.calls import Call, CallTree
from demi.core.events import Event, Kind
from demi.core.invariant import same_bug
from demi.core.world import Step, SupportsCalls, World, supports
from demi.scheduler.execute import Choices, Scripted, Subject, execute
from demi.scheduler.record import Namer, Taken
from demi.scheduler.replay import replay
from demi.trace.model import Entry, Trace

CONFIRMED, SPURIOUS, UNDECIDED = "confirmed", "spurious", "undecided"
DELIVER = int(Kind.DELIVER)
MORE_STEPS = 1_000  # than the run with models had: a service needs messages of its own


@dataclass(frozen=True, slots=True)
class Confirmation:
    """verdict: `CONFIRMED`, `SPURIOUS` or `UNDECIDED`.  text: one sentence.  choices: the real run again."""

    verdict: str
    text: str
    choices: tuple[Taken, ...] = ()


class _WithServices:
    """A Strategy: the schedule of a trace, in a world where these nodes are no models."""

    name = "services"
    offers = True

    def __init__(self, trace: Trace, modeled: Sequence[str]) -> None:
        self._plan = list(trace.entries)
        self._modeled = modeled
        self._later = {
            _call(entry) for entry in trace.entries if entry.name.peer in modeled
        }  # calls whose outcome was chosen

    def begin(self, world: World, seed: int, boot: Step) -> bool:
        self._world = world
        self._namer = Namer(world, boot)
        self._places = {world.names.index(name) for name in self._modeled}
        assert supports(world, SupportsCalls)  # only services have models
        self._packet = world.packet
        return True

    def choose(self, enabled: Sequence[Event], last: Step | None) -> Event | None:
        if last is not None:
            self._namer.happened(last)
        messages = enabled[: bisect_left(enabled, (DELIVER + 1, -1, -1, -1))]
        own = next((one for one in messages if self._is_own(one)), None)
        if own is not None:
            return own
        while self._plan:
            event = self._find(self._plan.pop(0), messages)
            if event is not None and self._world.allowed(event):
                return event
        return messages[0] if messages else None

    def _is_own(self, event: Event) -> bool:
        """Did it happen inside a step where there was a model?"""
        _, receiver, sender, _ = event
        if receiver in self._places:
            return True
        return sender in self._places and self._packet(event).call not in self._later

    def _find(self, entry: Entry, messages: Sequence[Event]) -> Event | None:
        if entry.is_external:
            found: Event = self._world.offer((entry.external(),))[0]
            if not self._world.allowed(found):
                self._world.withdraw(found)
            return found
        if entry.name.peer in self._modeled:
            call = _call(entry)
            self._later.discard(call)
            return next((one for one in messages if self._packet(one).call == call), None)
        return self._namer.find(entry.id)

    def draw(self, kind: str, bound: int) -> int:
        return 0


class _Moments:
    """An Observer.  ends: how much of the calls was written down after each step."""

    def __init__(self, world: World) -> None:
        assert supports(world, SupportsCalls)  # only services have models
        self._world = world
        self.ends: list[int] = []

    def began(self, boot: Step) -> None:
        self.ends.clear()

    def before(self, event: Event, enabled: Sequence[Event]) -> None:
        """Nothing."""

    def after(self, step: Step) -> None:
        self.ends.append(len(self._world.calls.notes))


def confirm(modeled: Subject, trace: Trace, real: Subject) -> Confirmation:
    """Run a violating trace with the real services.  modeled, real: the target with and without models.

    Raises DivergenceError where the trace does not repeat with the models.
    """
    wanted, seed = trace.violation, trace.header.seed
    assert wanted is not None
    names = sorted(modeled.world.models)  # type: ignore[attr-defined]
    services = ", ".join(names)
    strategy, choices = _WithServices(trace, names), Choices(real.world)
    steps = len(trace) + MORE_STEPS
    seen = execute(real, strategy, seed, steps=steps, observer=choices).violation
    if seen is not None and same_bug(wanted.fingerprint, seen.fingerprint):
        text = f"the same violation shows with the real {services}, at step {seen.step + 1}"
        return Confirmation(CONFIRMED, text, tuple(choices.taken))
    with_services: CallTree = real.world.observe().calls
    schedule = replay(modeled, trace).choices
    moments = _Moments(modeled.world)
    execute(modeled, Scripted(schedule), seed, observer=moments)
    for call, said in _parted(modeled.world.observe().calls, with_services, names):
        step = bisect_left(moments.ends, call.sent) + 1
        return Confirmation(
            SPURIOUS, f"with the real {call.server} it does not show; step {step}: {said}"
        )
    text = f"it does not show with the real {services}, though all answers are those of the model"
    return Confirmation(UNDECIDED, text)


def _parted(modeled: CallTree, real: CallTree, names: Sequence[str]) -> Iterator[tuple[Call, str]]:
    """Calls that a model answered in another way than its service, in order."""
    for call in modeled:
        if call.server not in names or not call.given:
            continue
        other = real.find(call.id)
        if other is None or not other.given:
            continue
        (status, body), (really, content) = (
            modeled.answer_of(call.reply),
            real.answer_of(other.reply),
        )
        if status != really or (body is not None and body != content):
            said = f"{status} {body}" if status == really else str(status)
            truth = f"{really} {content}" if status == really else str(really)
            yield call, f"the model answers {call.label} with {said}, {call.server} with {truth}"


def _call(entry: Entry) -> str:
    """The id of the call that a message belongs to; "" for none."""
    return str(entry.msg.get("call", "")) if isinstance(entry.msg, dict) else ""
