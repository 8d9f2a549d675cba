"""The safety properties of Raft, for any implementation that exposes its state as `Seen`.

They are Election Safety, Log Matching, Leader Completeness and State Machine Safety, from figure 3 of
Ongaro and Ousterhout (USENIX ATC'14). Each keeps the history that it needs as immutable memory. Leader
Append-Only and liveness are not checked.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, NamedTuple, Protocol, TypeVar

from demi.core.invariant import Detail, Invariant, View

INIT, FOLLOWER, CANDIDATE, LEADER = "init", "follower", "candidate", "leader"


class LogEntry(Protocol):
    """The protocol of a Raft log entry. Comparison is fastest if equal entries are the same object."""

    @property
    def command(self) -> object:
        """The client command that the entry holds."""
        ...

    @property
    def term(self) -> int:
        """The term in which the entry was created."""
        ...

    @property
    def idx(self) -> int:
        """The entry's index in the log."""
        ...


class Seen(NamedTuple):
    """The observed state of a Raft node.

    Attributes:
        role: INIT, FOLLOWER, CANDIDATE or LEADER.
        commit: How many entries it has committed and applied in total.
        log: The entries that it still holds; preferably the same object while unchanged.
        first: The position of `log[0]`, which is above 1 after compaction.
    """

    role: str
    term: int
    commit: int
    log: tuple[Any, ...]
    first: int = 1


class ElectionSafety:
    """The invariant that each term has at most one leader. Its memory maps each term to its leader."""

    name = "ElectionSafety"
    local = True
    doc = "at most one leader per term, over all time"

    def start(self) -> dict[int, int]:
        """Return the initial memory, in which no term has a leader."""
        return {}

    def check(self, view: View, memory: dict[int, int]) -> tuple[dict[int, int], Detail | None]:
        """Record the leaders among the changed nodes, and report a second leader of a term."""
        for node in view.touched:
            seen: Seen | None = view.state(node)
            if seen is None or seen.role != LEADER:
                continue
            known = memory.get(seen.term)
            if known is None:
                memory = {**memory, seen.term: node}
            elif known != node:
                a, b = sorted((view.names[known], view.names[node]))
                return memory, Detail((a, b), f"{a} and {b} are both leader of term {seen.term}")
        return memory, None

    def permuted(self, memory: dict[int, int], where: Sequence[int]) -> dict[int, int]:
        """Return the memory with its node indexes renamed by `where`, for symmetry reduction."""
        return {term: where[node] for term, node in memory.items()}


Logs = tuple[tuple[tuple[Any, ...], int], ...]


class LogMatching:
    """The invariant that two logs with a common entry are equal up to it. Its memory has each node's log."""

    name = "LogMatching"
    doc = "two logs that share an entry (idx and term) are the same up to it"

    def start(self) -> Logs:
        """Return the initial memory, in which no node's log is known."""
        return ()

    def check(self, view: View, memory: Logs) -> tuple[Logs, Detail | None]:
        """Compare each changed log with the logs of all other nodes."""
        for node in view.touched:
            seen: Seen | None = view.state(node)
            if seen is None or (memory and memory[node][0] is seen.log):
                continue
            memory = memory or ((((), 1),) * len(view.names))
            before = memory[node][0]
            memory = (*memory[:node], (seen.log, seen.first), *memory[node + 1 :])
            if before == seen.log:
                continue
            for other, (log, first) in enumerate(memory):
                if other != node and log and seen.log:
                    text = logs_differ(seen.log, seen.first, log, first)
                    if text:
                        names = sorted((view.names[node], view.names[other]))
                        return memory, Detail(tuple(names), f"{names[0]} and {names[1]}: {text}")
        return memory, None

    def permuted(self, memory: Logs, where: Sequence[int]) -> Logs:
        """Return the memory with its nodes reordered by `where`, for symmetry reduction."""
        return _permute(memory, where)


_Item = TypeVar("_Item")


def _permute(memory: tuple[_Item, ...], where: Sequence[int]) -> tuple[_Item, ...]:
    """Reorder a per-node tuple, so that the item of node i is at `where[i]`."""
    moved = list(memory)
    for node, item in enumerate(memory):
        moved[where[node]] = item
    return tuple(moved)


def logs_differ(a: tuple[Any, ...], first_a: int, b: tuple[Any, ...], first_b: int) -> str:
    """Describe how two logs differ before an entry that they share, or return "" if they do not."""
    start = max(first_a, first_b)  # before that, one of the two is compacted
    a, b = a[start - first_a :], b[start - first_b :]
    both = min(len(a), len(b))
    if a[:both] == b[:both]:
        return ""  # one is the beginning of the other
    for log, two in ((a, b), (b, a)):
        places = {(entry.idx, entry.term) for entry in two}
        for last in range(len(log) - 1, -1, -1):
            if (log[last].idx, log[last].term) in places:
                if log[: last + 1] != two[: last + 1]:
                    return f"both hold {tuple(log[last])}, but differ at or before position {start + last}"
                break
    return ""


class Completeness(NamedTuple):
    """The memory of `LeaderCompleteness`.

    Attributes:
        commits: How much of its log each node has committed.
        committed: The lowest term in which each entry was committed.
        leaders: For each term, its leader with the log and first position that it had when elected.
    """

    commits: tuple[int, ...]
    committed: dict[Any, int]
    leaders: dict[int, tuple[int, tuple[object, ...], int]]


class LeaderCompleteness:
    """The invariant that an entry committed in one term is in the log of every later leader.

    It uses the log that a leader had when it was first observed as leader.
    """

    name = "LeaderCompleteness"
    doc = "a committed entry is in the log of every leader of a later term"

    def start(self) -> Completeness:
        """Return the initial memory, with no committed entries and no leaders."""
        return Completeness((), {}, {})

    def check(self, view: View, memory: Completeness) -> tuple[Completeness, Detail | None]:
        """Check new commits against the known leaders, and new leaders against the known commits."""
        for node in view.touched:
            seen: Seen | None = view.state(node)
            if seen is None:
                continue
            commits = memory.commits
            if seen.commit != (commits[node] if commits else 0):
                memory, missing = self._record_commits(view, memory, node, seen)
                if missing:
                    return memory, missing
            if seen.role == LEADER and seen.term not in memory.leaders:
                elected = (node, seen.log, seen.first)
                memory = memory._replace(leaders={**memory.leaders, seen.term: elected})
                for entry, term in memory.committed.items():
                    if term < seen.term and _lacks(elected, entry):
                        return memory, _describe_missing_entry(view, node, seen.term, entry, term)
        return memory, None

    def permuted(self, memory: Completeness, where: Sequence[int]) -> Completeness:
        """Return the memory with its node indexes renamed by `where`, for symmetry reduction."""
        leaders = {
            term: (where[leader], log, first)
            for term, (leader, log, first) in memory.leaders.items()
        }
        return Completeness(_permute(memory.commits, where), memory.committed, leaders)

    def _record_commits(
        self, view: View, memory: Completeness, node: int, seen: Seen
    ) -> tuple[Completeness, Detail | None]:
        """Record a node's newly committed entries, and report a later leader that lacks one."""
        commits = memory.commits or (0,) * len(view.names)
        new = _newly_committed(seen, commits[node])
        commits = (*commits[:node], seen.commit, *commits[node + 1 :])
        fresh = {e: seen.term for e in new if memory.committed.get(e, seen.term + 1) > seen.term}
        if not fresh:
            return memory._replace(commits=commits), None
        memory = memory._replace(commits=commits, committed={**memory.committed, **fresh})
        for term, elected in memory.leaders.items():
            if term > seen.term:
                for entry in fresh:
                    if _lacks(elected, entry):
                        return memory, _describe_missing_entry(
                            view, elected[0], term, entry, seen.term
                        )
        return memory, None


def _newly_committed(seen: Seen, done: int) -> tuple[Any, ...]:
    """Return the entries that a node has committed beyond the first `done`."""
    return seen.log[max(0, done + 1 - seen.first) : max(0, seen.commit + 1 - seen.first)]


def _lacks(elected: tuple[int, tuple[Any, ...], int], entry: Any) -> bool:
    """Return whether a leader's log lacks an entry that it cannot have compacted away."""
    _, log, first = elected
    return entry not in log and (first == 1 or entry.idx >= log[0].idx)


def _describe_missing_entry(view: View, node: int, term: int, entry: Any, when: int) -> Detail:
    """Describe a leader of `term` that lacks an entry committed in the term `when`."""
    name = view.names[node]
    text = f"{name}, leader of term {term}, lacks {tuple(entry)}, committed in term {when}"
    return Detail((name,), text)


class Applied(NamedTuple):
    """The memory of `StateMachineSafety`: each node's applied count, and the first entry at each position."""

    commits: tuple[int, ...]
    log: tuple[Any, ...]


class StateMachineSafety:
    """The invariant that no two nodes apply different entries at the same position."""

    name = "StateMachineSafety"
    doc = "no two nodes ever apply different entries at the same position"

    def start(self) -> Applied:
        """Return the initial memory, in which no node has applied an entry."""
        return Applied((), ())

    def check(self, view: View, memory: Applied) -> tuple[Applied, Detail | None]:
        """Compare each node's newly applied entries with those applied before at the same positions."""
        for node in view.touched:
            seen: Seen | None = view.state(node)
            if seen is None:
                continue
            commits, log = memory
            done = commits[node] if commits else 0
            if seen.commit == done:
                continue
            commits = commits or (0,) * len(view.names)
            commits = (*commits[:node], seen.commit, *commits[node + 1 :])
            offset = max(done, seen.first - 1)
            for position, entry in enumerate(_newly_committed(seen, done), offset):
                if position < len(log):
                    if log[position] != entry:
                        name = view.names[node]
                        text = f"{name} applied {tuple(entry)} at position {position + 1}"
                        text += f", where {tuple(log[position])} was applied before"
                        return Applied(commits, log), Detail((name,), text)
                elif position == len(log):
                    log = (*log, entry)
            memory = Applied(commits, log)
        return memory, None

    def permuted(self, memory: Applied, where: Sequence[int]) -> Applied:
        """Return the memory with its nodes reordered by `where`, for symmetry reduction."""
        return Applied(_permute(memory.commits, where), memory.log)


def raft_invariants(*only: str) -> Sequence[Invariant]:
    """Return all four Raft invariants, or only the named ones, in order of reporting priority."""
    every = (ElectionSafety(), LogMatching(), StateMachineSafety(), LeaderCompleteness())
    return tuple([invariant for invariant in every if not only or invariant.name in only])
