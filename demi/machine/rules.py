"""What the simulated machine did in earlier versions of demi and does no more, for traces of that time.

A trace happens again if its machine does what it did then, so each difference that a program
could see is one field here and one `if` where it matters.  A trace says which machine it was recorded on, and
its rules are used to follow it, to shrink it and to look into it; a hunt always has the newest.
"""

from __future__ import annotations

from dataclasses import dataclass

from demi.core.errors import TargetError


@dataclass(frozen=True, slots=True)
class Rules:
    """machine: its version.

    pairs: threads and processes have one queue for all that a node sends to another one, so that nothing on
    one connection overtakes what was sent on another.
    timers: the policy of asyncio services where nobody chooses one.
    endless: under the policy `bounded(h)`, a message that can arrive waits for any number of timers, each due
    within h seconds of its time; since then, all together are.

    silent: what arrives at a connection that is over is lost without an answer, a crash and `abort()` reset
    connections, nobody closes one whose other end has only stopped writing, and sockets of asyncio have no
    numbers.
    drawn: a process draws from the chance of its node from its start on, and not only when others notice it.
    few_protocols: messages of MySQL, MongoDB and AMQP have no names.
    drowsy: a process that sleeps for 10 ms at most, while others wait for a time, sleeps until that time;
    and each timeout of one that polls is an event, however long it has been silent; one that only yields
    never sleeps.
    zombies: a child can be waited for, though its parent ignores SIGCHLD.
    watchful: the monitor of Go wakes on time, though it has nothing to do.
    high: sockets and pipes of a process have numbers from 512 on, and nothing new gets 0.
    """

    machine: int = 2
    pairs: bool = False
    silent: bool = False
    drawn: bool = False
    timers: str = "bounded(1)"
    endless: bool = False
    few_protocols: bool = False
    drowsy: bool = False
    zombies: bool = False
    watchful: bool = False
    high: bool = False


NEWEST = Rules()

_RULES = {
    1: Rules(
        1,
        pairs=True,
        timers="bounded(0.25)",
        endless=True,
        silent=True,
        drawn=True,
        few_protocols=True,
        drowsy=True,
        zombies=True,
        watchful=True,
        high=True,
    ),
    NEWEST.machine: NEWEST,
}


def rules_of(machine: int) -> Rules:
    """Those of a version; 0 is the newest.  Raises TargetError for one that is not known yet."""
    found = _RULES.get(machine or NEWEST.machine)
    if found is None:
        raise TargetError(
            f"the run was recorded on machine {machine}, and this demi has {NEWEST.machine}",
            remedy="use the demi that recorded it, or a later one",
        )
    return found


def use_machine(world: object, machine: int) -> None:
    """From its next reset on, a world that has a machine keeps the rules of that version.

    Raises TargetError for one that is not known yet.
    """
    follow = getattr(world, "follow", None)
    if follow is not None:
        follow(rules_of(machine))
