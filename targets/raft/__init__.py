"""A model of akka-raft, with the bugs of DEMi's case studies as variants (NSDI'16, table 1).

Four nodes start unconfigured. Inputs bootstrap each one, and then send commands to random nodes.
Channels are FIFO and lossy, except that raft-66 needs reordering. Timers may fire at any time. As in
the published runs, the profile has no crashes, restarts or partitions.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence

from demi.core.errors import TargetError, nearest
from demi.core.events import Event, Kind
from demi.core.invariant import Invariant, View
from demi.core.target import Bug, Config, Portrait, Target
from demi.core.world import World
from demi.interpose.actors.world import ActorWorld
from demi.targets.raft.invariants import LEADER, Seen, raft_invariants
from demi.targets.raft.messages import ChangeConfiguration, ClientMessage, term_of, without_terms
from demi.targets.raft.node import RaftNode
from demi.targets.raft.old_log import ZeroBasedNode
from demi.targets.raft.profile import profile
from demi.targets.raft.replica import ELECTION
from demi.targets.raft.smaller import names_of, parts
from demi.targets.raft.variants import VARIANTS

# As published for the first two.  raft-58b's branch has raft-42's commit rule as well, whose violations
# would be found first.
_WATCHED = {
    "raft-45": ("ElectionSafety",),
    "raft-46": ("ElectionSafety",),
    "raft-58b": ("ElectionSafety", "LogMatching"),
}
_NETWORKS = {"raft-66": "bag"}
_BUGS = {
    "raft-45": ("duplicate votes are counted", "ElectionSafety"),
    "raft-46": ("a candidate counts votes of older terms", "ElectionSafety"),
    "raft-56": ("a candidate that steps down forgets its vote", "ElectionSafety"),
    "raft-58a": ("a leader's tables are initialised too late", "crash"),
    "raft-58b": ("0-based indices make the start of the log ambiguous", "LogMatching"),
    "raft-42": ("the most frequent match index is committed", "LeaderCompleteness"),
    "raft-66": ("an older AppendEntries truncates the log", "LeaderCompleteness"),
}

DEFAULTS = {
    "variant": "fixed",
    "nodes": 4,
    "without": [],
    "network": "fifo",
    "lossy": True,
    "timers": "free",
}

_tuple = tuple.__new__


def observe(node: RaftNode) -> Seen:
    """Return the part of a node's state that invariants see. This runs after every step, so it is tuned."""
    return _tuple(Seen, (node.role, node.term, node.committed - node.first_match, node.log, 1))


def make(config: Config) -> World:
    """Build the world of unconfigured Raft nodes. Raises TargetError for invalid options."""
    count, variant = config["nodes"], config["variant"]
    if not 1 <= count <= 99:
        raise TargetError(f"raft needs 1 to 99 nodes, not {count}")
    if variant not in VARIANTS:
        raise TargetError(f"raft has no variant {variant!r}", remedy=nearest(variant, VARIANTS))
    rules = VARIANTS[variant]
    kind = ZeroBasedNode if rules.zero_based else RaftNode
    names = names_of(config)
    members = ChangeConfiguration(tuple(names))
    return ActorWorld(
        {name: lambda: kind(rules) for name in names},
        observe=observe,
        network=config["network"],
        timers=config["timers"],
        lossy=config["lossy"] and config["network"] == "fifo",
        inputs={"bootstrap": lambda args: members, "client": _command},
    )


def portrait(config: Config) -> Portrait | None:
    """Return the function for symmetry reduction, or None if the variant's commit rule depends on
    node order.
    """
    return picture if VARIANTS[config["variant"]].commit == "order" else None


def picture(node: RaftNode) -> object:
    """Return a node's whole state, ignoring the order of members and voters, for symmetry reduction."""
    return (
        node.role,
        node.term,
        frozenset(node.members),
        node.votes,
        dict(Counter(node.received)),
        node.log,
        node.committed,
        node.next,
        node.match,
        node.leader,
    )


def _command(args: object) -> ClientMessage:
    """Convert the arguments of a `client` input to its message. Raises TargetError if they are invalid."""
    if not isinstance(args, dict) or not isinstance(args.get("cmd"), str):
        raise TargetError('input "client" needs {"cmd": "text"}')
    return ClientMessage(args["cmd"])


def has_leader(view: View) -> bool:
    """Return whether some node is a leader."""
    return any(seen.role == LEADER for seen in _running_nodes(view))


def has_commit(view: View) -> bool:
    """Return whether some node has committed an entry."""
    return any(seen.commit > 0 for seen in _running_nodes(view))


def _running_nodes(view: View) -> list[Seen]:
    """Return the observed states of the nodes that are running."""
    states = [view.state(node) for node in range(len(view.names))]
    return [seen for seen in states if seen is not None]


def rival(world: World) -> Event | None:
    """Return an enabled election timer of a node other than the most advanced leader, or None."""
    view = world.observe()
    seen = [view.state(node) for node in range(len(world.names))]
    order = [(s.commit, s.term, n) for n, s in enumerate(seen) if s and s.role == LEADER]
    leader = max(order)[2] if order else -1
    for event in world.enabled():
        if event[0] == Kind.TIMER and event[1] != leader and world.label(event) == ELECTION:
            return event
    return None


def invariants(config: Config) -> Sequence[Invariant]:
    """Return the invariants of this variant's case study, so that its bug is not reported as another."""
    return raft_invariants(*_WATCHED.get(config["variant"], ()))


BUGS = {
    name: Bug(name, doc, {"variant": name, "network": _NETWORKS.get(name, "fifo")}, finds)
    for name, (doc, finds) in _BUGS.items()
}

TARGET = Target(
    name="raft",
    doc="akka-raft's node model with the bugs of DEMi's case studies",
    make=make,
    invariants=invariants,
    profile=profile,
    defaults=DEFAULTS,
    programs=("variant",),
    bugs=BUGS,
    conditions={"leader": has_leader, "commit": has_commit},
    selectors={"rival": rival},
    mask=without_terms,
    clock=term_of,
    portrait=portrait,
    parts=lambda config: parts(config, make),
)
