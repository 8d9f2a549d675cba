"""The invariants of pysyncobj nodes: those of any Raft, and a monotonic commit index.

A commit index that decreases shows in one step what the other invariants show only much later.
"""

from __future__ import annotations

from collections.abc import Sequence

from demi.core.invariant import Detail, Invariant, View
from demi.targets.pysyncobj.observe import Seen
from demi.targets.raft.invariants import raft_invariants

Commits = dict[int, int | None]


class CommitMonotonic:
    """The invariant that a running node's commit index never decreases."""

    name = "CommitMonotonic"
    doc = "the commit index of a node never goes back while it is up"

    def start(self) -> Commits:
        """Return the initial memory, in which no node has a commit index yet."""
        return {}

    def check(self, view: View, memory: Commits) -> tuple[Commits, Detail | None]:
        """Compare each changed node's commit index with the previous one, which `memory` holds."""
        for node in view.touched:
            seen: Seen | None = view.state(node)
            before, now = memory.get(node), None if seen is None else seen.commit
            if now == before:
                continue
            memory = {**memory, node: now}
            if before is not None and now is not None and now < before:
                text = f"the commit index of {view.names[node]} went back from {before} to {now}"
                return memory, Detail((view.names[node],), text)
        return memory, None


def invariants() -> Sequence[Invariant]:
    """Return the Raft invariants together with `CommitMonotonic`."""
    return (*raft_invariants(), CommitMonotonic())
