"""Declare the administrative actions of a replicated system, and check that they make sense."""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import KW_ONLY, dataclass
from typing import Any

from demi.core.errors import TargetError, nearest, user_line

MAX_MEMBERSHIPS = 4096
"""The changes of members may lead to at most so many different clusters, each of which is checked."""


@dataclass(frozen=True, slots=True)
class Action:
    """An entry of `admin` in `demi.replicated` that needs more than a function or a command.

    An action that adds or removes servers is repeated until it succeeds, so it must accept that an earlier
    attempt has done some or all of its work.

    Attributes:
        run: The function or the command.
        adds: One or several `spares`. They are started when the action begins, and owe what every server
            does once it has succeeded.
        removes: One or several servers, which owe nothing and may exit once the action has begun.
        on: The servers to which it may be sent. By default, those that get a client.
        timeout: The virtual seconds after which it has failed. By default, the workload's `timeout`.
    """

    run: str | Sequence[str] | Callable[..., object]
    _: KW_ONLY
    adds: str | Sequence[str] = ()
    removes: str | Sequence[str] = ()
    on: str | Sequence[str] = ()
    timeout: float | None = None


def actions_of(admin: object, taken: Collection[str]) -> dict[str, Action]:
    """Return the entries of `admin` as actions. Raise TargetError if a name is invalid or `taken`."""
    if not isinstance(admin, Mapping):
        remedy = 'give each action a name, as in admin={"compact": compact}'
        raise TargetError(f"admin={admin!r}"[:200], where=user_line(), remedy=remedy)
    for name in admin:
        if not (isinstance(name, str) and name.isidentifier() and name.isascii()) or name in taken:
            remedy = (
                "use letters, digits and underscores, and not the name of a server or an operation"
            )
            raise TargetError(
                f"an action cannot be called {name!r}", where=user_line(), remedy=remedy
            )
    return {name: how if isinstance(how, Action) else Action(how) for name, how in admin.items()}


def servers_among(given: object, servers: Sequence[str], what: str) -> list[str]:
    """Return one name or several as a list. Raise TargetError unless each is that of a server."""
    names = [*given] if isinstance(given, list | tuple) else [given]
    for name in names:
        if name not in servers:
            raise TargetError(
                f"{what} names {name!r}, which is not a server"[:200],
                where=user_line(),
                remedy=nearest(str(name), servers),
            )
    return [*dict.fromkeys(map(str, names))]


def plan_actions(
    actions: Mapping[str, Action],
    servers: Sequence[str],
    endpoints: Sequence[str],
    spares: Sequence[str],
) -> dict[str, dict[str, list[str]]]:
    """Return the servers that each action concerns, for the client's plan."""
    plans = {
        name: {
            "adds": servers_among(action.adds, servers, f"`adds` of {name}"),
            "removes": servers_among(action.removes, servers, f"`removes` of {name}"),
            "on": servers_among(action.on, servers, f"`on` of {name}") or [*endpoints],
        }
        for name, action in actions.items()
    }
    if not set(endpoints) - set(spares):
        what = "every server that gets a client is a spare"
        raise TargetError(what, where=user_line(), remedy="begin with at least one member")
    for spare in spares:
        if not any(spare in plan["adds"] for plan in plans.values()):
            remedy = f'as in admin={{"join": demi.Action(join, adds="{spare}")}}'
            raise TargetError(f"no action adds the spare {spare}", where=user_line(), remedy=remedy)
    _check_memberships(plans, frozenset(servers) - {*spares}, endpoints)
    return plans


def _check_memberships(
    plans: Mapping[str, Any], first: frozenset[str], endpoints: Sequence[str]
) -> None:
    """Follow every order of the actions. Each must have its turn, and none may remove the last member."""
    paths: dict[frozenset[str], tuple[str, ...]] = {first: ()}
    queue = [first]
    unused = dict.fromkeys(plans)
    for members in queue:
        for name, plan in plans.items():
            if not (members.issuperset(plan["removes"]) and members.isdisjoint(plan["adds"])):
                continue
            staying = members.difference(plan["removes"])
            path = (*paths[members], name)
            if staying.isdisjoint(endpoints):
                raise TargetError(
                    f"{', then '.join(path)} would remove the last member that gets a client",
                    where=user_line(),
                    remedy="leave one server out of every `removes`",
                )
            if not staying.isdisjoint(plan["on"]):
                unused.pop(name, None)
            if (after := staying.union(plan["adds"])) not in paths:
                paths[after] = path
                queue.append(after)
        if len(queue) > MAX_MEMBERSHIPS:
            what = f"the actions lead to more than {MAX_MEMBERSHIPS} different sets of members"
            raise TargetError(what, where=user_line(), remedy="add and remove fewer servers")
    for name in unused:
        raise TargetError(
            f"the action {name} can never be performed",
            where=user_line(),
            remedy="it must add only `spares` or removed servers, and be sent to a member that stays",
        )
