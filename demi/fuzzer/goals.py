"""Derive the goals of a search from its target: the inputs, faults and final reads that it should make."""

from __future__ import annotations

from collections.abc import Sequence

from demi.core.connection_effects import CONNECTION_FAULT, Effect
from demi.core.events import ASSUMED, INTERRUPT, External, Item, Kind, Program, Wait, number
from demi.core.exercise import ANY_FAULT, ANY_INPUT, FAULT, FINAL_READS, What
from demi.core.target import Profile, offer
from demi.core.world import STALL, World, calls_of, is_stall
from demi.history.invariants import history_of
from demi.history.operations import INVOKE, ClientEvent
from demi.machine import tcp
from demi.scheduler.run_log import is_fault, is_repair, is_request

NO_CONTACT = tcp.CONNECT, tcp.REFUSED
"""The labels of the messages of a connection that nobody has accepted."""


def goals_of(profile: Profile, names: Sequence[str]) -> set[What]:
    """Return what the runs of a profile are meant to contain: inputs, faults and final reads."""
    if profile.program is not None:
        return set()  # Such a target draws its runs itself, and its search knows their goals.
    externals = [item for item in (*profile.prefix, *profile.postfix) if isinstance(item, External)]
    for choice in profile.choices if profile.items[1] else ():
        externals += offer(choice, lambda bound: 0, names, 0) if choice.weight > 0 else ()
    goals = {goal for external in externals if (goal := goal_of(external)) is not None}
    return goals | {FINAL_READS} if _final_reads(profile.postfix) else goals


def goal_of(external: External) -> What | None:
    """Return the goal that an external event reaches: `ANY_INPUT`, `ANY_FAULT` or none."""
    if is_request(external):
        return ANY_INPUT
    if external.kind == Kind.START:
        return None
    if external.label == INTERRUPT:  # A search interrupts by itself, but only a target has stalls.
        return ANY_FAULT if is_stall(external) else None
    return ANY_FAULT if is_fault(external) and not is_repair(external) else None


def fault_goals_of(profile: Profile, names: Sequence[str]) -> set[What]:
    """Return each kind of fault that a target with scripts or a ready-made workload asks for."""
    if not (profile.scripts or profile.steady_clients) or not profile.items[1]:
        return set()
    return {
        fault_goal_of(external)
        for choice in profile.choices
        if choice.weight > 0
        for external in offer(choice, lambda bound: 0, names, 0)
        if goal_of(external) == ANY_FAULT and external.args != {ASSUMED: True}
    }


def fault_goal_of(fault: External) -> What:
    """Return the goal that a fault reaches, which is named as a target declares it."""
    if fault.label == CONNECTION_FAULT and isinstance(fault.args, dict):
        return FAULT, "crash" if Effect(fault.args["effect"]).stops_server else "cut"
    if fault.kind != Kind.INJECT:
        return FAULT, fault.kind.name.lower()
    return FAULT, STALL if fault.label == INTERRUPT else fault.label


def final_reads_of(profile: Profile, program: Program) -> set[str]:
    """Return the ids that the last inputs of the postfix have in the run with this program."""
    count = len(_final_reads(profile.postfix)) if profile.program is None else 0
    if not count:
        return set()
    # A run in episodes has no program, and numbers its fixed items before all others.
    items = program.items or number((*profile.prefix, *profile.postfix))
    return {read.id for read in _final_reads(items)[:count]}


def _final_reads(items: Sequence[Item]) -> list[External]:
    """Return the last inputs among some items that no wait separates."""
    reads: list[External] = []
    for item in reversed(items):
        if isinstance(item, External) and is_request(item):
            reads.append(item)
        elif isinstance(item, Wait) and reads:
            break
    return reads


def awaits_response(world: World, node: int) -> bool:
    """Return whether the last operation or call of a client is known to be still under way."""
    events = history_of(world.observe().state(node))
    if isinstance(events, tuple) and events and isinstance(events[-1], ClientEvent):
        return events[-1].type == INVOKE
    calls = calls_of(world)
    made = [
        call
        for call in (calls.now().at_the_edge() if calls is not None else ())
        if call.caller == world.names[node]
    ]
    return bool(made) and not (made[-1].status or made[-1].broken)
