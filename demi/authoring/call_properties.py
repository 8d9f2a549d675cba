"""Properties of calls that hold for most applications, as in `target.check(demi.no_answer_lost())`.

What goes wrong between services has few kinds, and each can be seen in the tree of calls
without knowing what the services do: an answer that never comes, an effect that comes twice, a reservation
that nobody takes or releases, a circle, a storm of retries, an error that nothing explains.

An *effect* is a change of what the server shows (`observe`) at a step that serves the call.  A status alone
does not tell it: a repeated request that changes nothing is answered like the first one.

Some are judged *at rest*, when no message can arrive and no timer can fire.  Not here: questions about calls
(`demi/core/calls.py`), properties that a target's author writes (`@target.calls`).
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, ClassVar

from demi.core.calls import SERVER_ERROR, Call, Calls, CallTree, awaits_answer, root
from demi.core.errors import TargetError, user_line
from demi.core.invariant import Detail, Memory, View
from demi.interpose.payload import Freezer

KEY_HEADER = "Idempotency-Key"


@dataclass(frozen=True, slots=True)
class Rule:
    """An invariant on the calls between services.

    Attributes:
        look: Returns an offending call with a message, or None.
        at_rest: Whether it is checked only when the system is quiescent.
    """

    name: str
    doc: str
    look: Callable[[Calls], tuple[Call, str] | None]
    at_rest: bool = False
    local: bool = False
    of_calls: ClassVar[bool] = True

    def premise(self, view: View) -> bool:
        """Return whether there are calls to check, and the system is quiescent if the rule requires it."""
        return len(view.calls) > 0 and (not self.at_rest or view.quiescent())

    def start(self) -> Memory:
        """Return the initial memory: no entry of the call log has been checked yet."""
        return 0

    def check(self, view: View, memory: Memory) -> tuple[Memory, Detail | None]:
        """Apply the rule at quiescence or whenever the calls have changed, depending on `at_rest`."""
        if self.at_rest:
            view.ask_every_step()
            return memory, self.check_calls(view.calls) if view.quiescent() else None
        calls = view.calls
        return calls.moment, self.check_calls(calls) if calls.moment != memory else None

    def check_calls(self, calls: Calls) -> Detail | None:
        """Apply the rule to these calls, which may come from a recorded run, and return any violation."""
        found = self.look(calls)
        return None if found is None else _detail(*found)


def _detail(call: Call, what: str) -> Detail:
    """Build a violation that names a call's two nodes and the chain of calls that led to it."""
    return Detail((call.caller, call.server), f"{what}: {call.way}")


def no_answer_lost() -> Rule:
    """Return the rule that, at quiescence, every served request has a response or a broken connection."""

    def find_violation(calls: Calls) -> tuple[Call, str] | None:
        """Find a served request whose caller still waits for the response."""
        for call in calls:
            if awaits_answer(call):
                return call, f"{call.caller} waits for an answer that never comes"
        return None

    return Rule("no_answer_lost", "every request is answered", find_violation, at_rest=True)


def compensated(reserve: str, by: Sequence[str], key: str = "") -> Rule:
    """Return the rule that, at quiescence, each successful `reserve` call is followed by a successful `by`
    call.

    Args:
        reserve: A call pattern, as in `calls("stock POST /reserve")`.
        by: The pattern of the call that must follow it.
        key: The name of a value that both calls must share. By default, they must have the same root
            request.
    """
    if isinstance(by, str) or not by:
        raise TargetError(
            f"by={by!r} does not name any calls",
            where=user_line(),
            remedy='give a list of calls, as in by=["stock POST /release"]',
        )

    def belong_together(call: Call, other: Call) -> bool:
        """Return whether two calls share the key or, without a key, their root request."""
        return call[key] == other[key] if key else root(call) == root(other)

    def find_violation(calls: Calls) -> tuple[Call, str] | None:
        """Find a reservation without a later compensating call of its own."""
        free = [reservation for which in by for reservation in calls(which).done()]
        for made in calls(reserve).done():
            later = [
                candidate
                for candidate in free
                if candidate.sent > made.sent and belong_together(candidate, made)
            ]
            if not later:
                return made, f"not followed by {' or '.join(by)}"
            free.remove(min(later, key=lambda candidate: candidate.sent))
        return None

    return Rule(
        "compensated", f"{reserve} is followed by {' or '.join(by)}", find_violation, at_rest=True
    )


def no_call_cycle() -> Rule:
    """Return the rule that no service is called again by a call that it caused."""

    def find_violation(calls: Calls) -> tuple[Call, str] | None:
        """Find a call whose server also serves one of its ancestors."""
        for call in calls:
            above = call.parent
            while above is not None:
                if above.server == call.server:
                    return call, f"{call.server} is called again while it serves a call"
                above = above.parent
        return None

    return Rule(
        "no_call_cycle",
        "no chain of calls returns to a service that it has already passed",
        find_violation,
        local=True,
    )


def tried_at_most(most: int) -> Rule:
    """Return the rule that one root request causes the same call at most `most` times, retries included."""
    if type(most) is not int or most < 1:
        raise TargetError(
            f"most={most!r} is not a valid number of attempts",
            where=user_line(),
            remedy="give a positive integer, such as 3",
        )

    def find_violation(calls: Calls) -> tuple[Call, str] | None:
        """Find a call that was repeated too often for one root request."""
        alike: dict[tuple[str, ...], list[Call]] = {}
        for call in calls:
            tries = alike.setdefault((root(call), call.server, call.label), [])
            tries.append(call)
            if len(tries) > most:  # bodies are read only then
                count = sum(attempt.body == call.body for attempt in tries)
                if count > most:
                    return call, f"{call.label} was tried {count} times for one request"
        return None

    return Rule(
        "tried_at_most", f"no call is tried more than {most} times", find_violation, local=True
    )


def errors_have_causes() -> Rule:
    """Return the rule that a root request gets a 5xx response only if a call that it caused has failed."""

    def find_violation(calls: Calls) -> tuple[Call, str] | None:
        """Find a root request with a 5xx response that no failed call explains."""
        for call in calls.at_the_edge():
            if call.status >= SERVER_ERROR and not call.faults and not call.refused:
                below = calls.within(call)
                if not any(
                    descendant.failed or descendant.refused or descendant.faults
                    for descendant in below
                ):
                    return call, f"answered {call.status} though nothing that it needs has failed"
        return None

    return Rule(
        "errors_have_causes",
        "a request fails only if a service that it depends on has failed",
        find_violation,
    )


Key = str | Callable[[Call], Any]
Served = tuple[str, int]
"""The id of a request, and the number of its arrival, counted from 1."""


@dataclass(frozen=True, slots=True)
class OneEffect:
    """The invariant that calls with the same key change their server's observed state at most once.

    A change counts as a request's effect if the server makes it before responding, even after waiting
    for another service.

    Attributes:
        which: The pattern of the calls.
        key: The name of a value in the call, or a function of the call. Calls with the key None are
            ignored.
    """

    which: str
    key: Key = KEY_HEADER
    name: str = "one_effect"
    local: bool = True
    of_calls: ClassVar[bool] = True

    @property
    def doc(self) -> str:
        """The one-line description of this invariant."""
        return f"{self.which} has one effect for each key"

    def premise(self, view: View) -> bool:
        """Return whether a matching call has been made."""
        return len(view.calls(self.which)) > 0

    def start(self) -> Memory:
        """Return the initial memory: no calls seen, no server states and no effects."""
        return 0, (), ()

    def check(self, view: View, memory: Memory) -> tuple[Memory, Detail | None]:
        """Attribute each change of a server's state to its current requests, and report a second effect."""
        view.ask_every_step()
        moment, seen, effects = memory
        calls = view.calls
        shown = [*seen] if seen else [None] * len(view.names)
        detail = None
        for node in view.touched:
            before = shown[node]
            now = view.state(node)
            if before is now and now is not None and not Freezer().immutable(now):
                raise TargetError(
                    f"{self.name} cannot compare the state of {view.names[node]} before and after"
                    " a step, because both are the same mutable object",
                    remedy="let observe return a new value, for example a NamedTuple",
                )
            shown[node] = now
            working = calls.working(node)  # also now, so that it is known later
            if None in (before, now) or before == now:
                continue
            served = self._served_requests(calls, working, view.names[node], moment)
            if served:
                effects, detail = self._record_effect(effects, served)
        return (calls.moment, tuple(shown), effects), detail

    def _served_requests(
        self, calls: CallTree, working: Sequence[tuple[str, int]] | None, name: str, moment: int
    ) -> dict[Served, tuple[Call, object]]:
        """Return the requests, with their keys, that may have changed a server since `moment`.

        The result is empty if a request of another kind may have made the change.
        """
        found: dict[Served, Call] = {}
        position, arrived = calls.serving.get(name, (0, None))
        if arrived is not None and position > moment:
            found[arrived.id, len(arrived.served)] = arrived
        if working is None:
            working = [(call.id, 0) for call in calls if call.server == name and call.served]
        for which, since in working:
            call = calls.find(which)
            if call is None or call.server != name:
                continue
            if since or not 0 < call.replied <= moment:
                found[which, call.served.index(since) + 1 if since in call.served else 1] = call
        if not all(calls.named(call, self.which) for call in found.values()):
            return {}
        return {
            identity: (call, self.key(call) if callable(self.key) else call[self.key])
            for identity, call in found.items()
        }

    def _record_effect(
        self, effects: tuple[Any, ...], served: Mapping[Served, tuple[Call, object]]
    ) -> tuple[tuple[object, ...], Detail | None]:
        """Record one more effect, and return the new memory with any violation.

        With concurrent requests, each key keeps the set of requests that could have caused all of its
        effects.
        """
        (call, key), *others = served.values()
        if key is None or any(other != key for _, other in others):
            return effects, None
        mine = frozenset(served)
        known = next((ones for other, ones in effects if other == key), None)
        rest = tuple([effect for effect in effects if effect[0] != key])
        if known is None or known & mine:
            return (*rest, (key, mine if known is None else known & mine)), None
        first = min(known)[0]
        said = self.key if isinstance(self.key, str) else "its key"
        how = "arrived twice and" if first == call.id else f"after {first}"
        text = f"{call.label} with {said} {key!r} had another effect {how}"
        return effects, _detail(call, text)


def one_effect(which: str, key: Key = KEY_HEADER) -> OneEffect:
    """Return the invariant that calls with the same idempotency key change their server at most once.

    Args:
        which: A call pattern, as in `calls("payment POST /charge")`.
        key: The name of a value in the body, query or headers, or a function of the call.
    """
    return OneEffect(which, key)


@dataclass(frozen=True, slots=True)
class Conserved:
    """The invariant that `law(view)` has its initial value whenever the system is quiescent."""

    law: Callable[[View], object]
    name: str
    doc: str
    local: bool = False
    at_rest: ClassVar[bool] = True

    def premise(self, view: View) -> bool:
        """Return whether all nodes are up and the system is quiescent."""
        return view.quiescent() and all(
            view.state(node) is not None for node in range(len(view.names))
        )

    def start(self) -> Memory:
        """Return the initial memory, which is None until the law's first value is known."""
        return None

    def check(self, view: View, memory: Memory) -> tuple[Memory, Detail | None]:
        """Remember the initial value of the law, and compare with it at quiescence."""
        view.ask_every_step()
        if memory is None:
            return (self.law(view),), None
        if not self.premise(view):
            return memory, None
        now = self.law(view)
        if now == memory[0]:
            return memory, None
        touched = tuple(view.names[node] for node in view.touched if node >= 0)
        return memory, Detail(touched, f"{self.doc}: {memory[0]!r} at the start, now {now!r}")


def conserved(law: Callable[[View], object], name: str = "conserved") -> Conserved:
    """Return the invariant that `law(view)` has its initial value whenever the system is quiescent.

    An example is `conserved(lambda view: len(view["payment"].charged) - view["stock"].sold,
    "sold_is_paid")`.
    """
    return Conserved(law, name, name.replace("_", " "))
