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

from demi.core.calls import SERVER_ERROR, Call, Calls, CallTree, root
from demi.core.errors import TargetError, user_line
from demi.core.invariant import Detail, Memory, View
from demi.interpose.payload import Freezer

KEY_HEADER = "Idempotency-Key"


@dataclass(frozen=True, slots=True)
class Rule:
    """A property of the calls so far: look(calls) -> the calls that break it and what is wrong, or None.

    at_rest: it is judged only when nothing can happen any more; see `Conditional` for the premise.
    """

    name: str
    doc: str
    look: Callable[[Calls], tuple[Call, str] | None]
    at_rest: bool = False
    local: bool = False
    of_calls: ClassVar[bool] = True

    def premise(self, view: View) -> bool:
        """Is there something to judge?"""
        return len(view.calls) > 0 and (not self.at_rest or view.quiescent())

    def start(self) -> Memory:
        return 0

    def check(self, view: View, memory: Memory) -> tuple[Memory, Detail | None]:
        if self.at_rest:
            view.ask_every_step()
            return memory, self.judged(view.calls) if view.quiescent() else None
        calls = view.calls
        return calls.moment, self.judged(calls) if calls.moment != memory else None

    def judged(self, calls: Calls) -> Detail | None:
        """What is wrong with these calls; also of a recorded run, which has no view."""
        found = self.look(calls)
        return None if found is None else _detail(*found)


def _detail(call: Call, what: str) -> Detail:
    return Detail((call.caller, call.server), f"{what}: {call.way}")


def no_answer_lost() -> Rule:
    """At rest, whoever asked has an answer, or knows that the connection is gone."""

    def look(calls: Calls) -> tuple[Call, str] | None:
        for call in calls:
            if call.served and not call.status and not call.broken:
                return call, f"{call.caller} waits for an answer that never comes"
        return None

    return Rule("no_answer_lost", "every request is answered", look, at_rest=True)


def compensated(reserve: str, by: Sequence[str], key: str = "") -> Rule:
    """At rest, each call `reserve` that was carried out was followed by one of `by` that was, too.

    reserve, by: calls as in `calls("stock POST /reserve")`.  key: the name of a value that both say; without
    it they belong together if one request at the edge caused them.
    """
    if isinstance(by, str) or not by:
        raise TargetError(
            f"by={by!r}", where=user_line(), remedy='name calls, as in by=["stock POST /release"]'
        )

    def same(one: Call, other: Call) -> bool:
        return one[key] == other[key] if key else root(one) == root(other)

    def look(calls: Calls) -> tuple[Call, str] | None:
        free = [one for which in by for one in calls(which).done()]
        for made in calls(reserve).done():
            later = [one for one in free if one.sent > made.sent and same(one, made)]
            if not later:
                return made, f"not followed by {' or '.join(by)}"
            free.remove(min(later, key=lambda one: one.sent))
        return None

    return Rule("compensated", f"{reserve} is followed by {' or '.join(by)}", look, at_rest=True)


def no_call_cycle() -> Rule:
    """No service is called again by what it has itself caused."""

    def look(calls: Calls) -> tuple[Call, str] | None:
        for call in calls:
            above = call.parent
            while above is not None:
                if above.server == call.server:
                    return call, f"{call.server} is called again while it serves a call"
                above = above.parent
        return None

    return Rule("no_call_cycle", "calls never go round in a circle", look, local=True)


def tried_at_most(most: int) -> Rule:
    """One request at the edge causes the same request at most so many times, retries of retries included."""
    if type(most) is not int or most < 1:
        raise TargetError(f"most={most!r}", where=user_line(), remedy="a number from 1 on, as in 3")

    def look(calls: Calls) -> tuple[Call, str] | None:
        alike: dict[tuple[str, ...], list[Call]] = {}
        for call in calls:
            tries = alike.setdefault((root(call), call.server, call.label), [])
            tries.append(call)
            if len(tries) > most:  # bodies are read only then
                count = sum(one.body == call.body for one in tries)
                if count > most:
                    return call, f"{call.label} was tried {count} times for one request"
        return None

    return Rule("tried_at_most", f"nothing is tried more than {most} times", look, local=True)


def errors_have_causes() -> Rule:
    """No request at the edge is answered 5xx unless a call that it caused has failed."""

    def look(calls: Calls) -> tuple[Call, str] | None:
        for call in calls.at_the_edge():
            if call.status >= SERVER_ERROR and not call.faults and not call.refused:
                below = calls.within(call)
                if not any(one.failed or one.refused or one.faults for one in below):
                    return call, f"answered {call.status} though nothing that it needs has failed"
        return None

    return Rule("errors_have_causes", "errors come from services that failed", look)


Key = str | Callable[[Call], Any]
Served = tuple[str, int]
"""The id of a request, and which time it arrived, from 1."""


@dataclass(frozen=True, slots=True)
class OneEffect:
    """Calls `which` with the same key change what their server shows at most once.

    What a server changes while it works for a request is its effect, until it has answered: also after it
    has waited for a database or for another service.
    key: the name of a value that they say, or a function of the call.  A call whose key is None is left out.
    The memory: how much of the calls was seen, what each node showed, and for each key the requests that may
    have had its effects.
    """

    which: str
    key: Key = KEY_HEADER
    name: str = "one_effect"
    local: bool = True
    of_calls: ClassVar[bool] = True

    @property
    def doc(self) -> str:
        return f"{self.which} has one effect for each key"

    def premise(self, view: View) -> bool:
        """Was there such a call?"""
        return len(view.calls(self.which)) > 0

    def start(self) -> Memory:
        return 0, (), ()

    def check(self, view: View, memory: Memory) -> tuple[Memory, Detail | None]:
        view.ask_every_step()
        moment, seen, effects = memory
        calls = view.calls
        shown = [*seen] if seen else [None] * len(view.names)
        detail = None
        for node in view.touched:
            before, now = shown[node], view.state(node)
            if before is now and now is not None and not Freezer().immutable(now):
                raise TargetError(
                    f"{self.name} sees one object of {view.names[node]} before and after a step",
                    remedy="let observe return a new value, for example a NamedTuple",
                )
            shown[node] = now
            working = calls.working(node)  # also now, so that it is known later
            if None in (before, now) or before == now:
                continue
            served = self._served(calls, working, view.names[node], moment)
            if served:
                effects, detail = self._noted(effects, served)
        return (calls.moment, tuple(shown), effects), detail

    def _served(
        self, calls: CallTree, working: Sequence[tuple[str, int]] | None, name: str, moment: int
    ) -> dict[Served, tuple[Call, Any]]:
        """The requests that may have changed a server since a moment, each with its key.

        A request counts until it is answered.  Empty where one of another kind may have done it.
        """
        found: dict[Served, Call] = {}
        at, arrived = calls.serving.get(name, (0, None))
        if arrived is not None and at > moment:
            found[arrived.id, len(arrived.served)] = arrived
        if working is None:
            working = [(one.id, 0) for one in calls if one.server == name and one.served]
        for which, since in working:
            call = calls.find(which)
            if call is None or call.server != name:
                continue
            if since or not 0 < call.replied <= moment:
                found[which, call.served.index(since) + 1 if since in call.served else 1] = call
        if not all(calls.named(call, self.which) for call in found.values()):
            return {}
        return {
            one: (call, self.key(call) if callable(self.key) else call[self.key])
            for one, call in found.items()
        }

    def _noted(
        self, effects: tuple[Any, ...], served: Mapping[Served, tuple[Call, Any]]
    ) -> tuple[tuple[Any, ...], Detail | None]:
        """The effects with one more, and what is wrong with that.

        Where several requests were served at once, each of them may have had it; so what is kept of a key are
        the requests that may have had all its effects.
        """
        (call, key), *others = served.values()
        if key is None or any(other != key for _, other in others):
            return effects, None
        mine = frozenset(served)
        known = next((ones for other, ones in effects if other == key), None)
        rest = tuple([one for one in effects if one[0] != key])
        if known is None or known & mine:
            return (*rest, (key, mine if known is None else known & mine)), None
        first = min(known)[0]
        said = self.key if isinstance(self.key, str) else "its key"
        how = "arrived twice and" if first == call.id else f"after {first}"
        text = f"{call.label} with {said} {key!r} had another effect {how}"
        return effects, _detail(call, text)


def one_effect(which: str, key: Key = KEY_HEADER) -> OneEffect:
    """Calls with the same idempotency key change what their server shows at most once.

    which: calls as in `calls("payment POST /charge")`.  key: the name of a value in the body, the query or
    the headers, or a function of the call.
    """
    return OneEffect(which, key)


@dataclass(frozen=True, slots=True)
class Conserved:
    """law(view) is at rest what it was at the start, whatever the services have done to one another."""

    law: Callable[[View], Any]
    name: str
    doc: str
    local: bool = False
    at_rest: ClassVar[bool] = True

    def premise(self, view: View) -> bool:
        """Is everything up and at rest?"""
        return view.quiescent() and all(
            view.state(node) is not None for node in range(len(view.names))
        )

    def start(self) -> Memory:
        return None

    def check(self, view: View, memory: Memory) -> tuple[Memory, Detail | None]:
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


def conserved(law: Callable[[View], Any], name: str = "conserved") -> Conserved:
    """What `law` says of the view of several services is at rest the same as at the start.

    As in `conserved(lambda view: len(view["payment"].charged) - view["stock"].sold, "sold_is_paid")`.
    """
    return Conserved(law, name, name.replace("_", " "))
