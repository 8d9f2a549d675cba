"""Log replication in one Raft node: storing, sending, acknowledging and committing entries.

All fields are replaced rather than modified, so a snapshot is just a tuple of references.
"""

from __future__ import annotations

from typing import Any, ClassVar

from demi.interpose.actors.node import Context, Node
from demi.targets.raft.invariants import FOLLOWER, INIT
from demi.targets.raft.messages import (
    AppendEntries,
    AppendRejected,
    AppendSuccessful,
    ClientMessage,
    Entry,
)
from demi.targets.raft.variants import Variant, commit_index

ELECTION, HEARTBEAT = "election", "heartbeat"
ELECTION_SECONDS, HEARTBEAT_SECONDS = 0.2, 0.05
BATCH_MAX = 5  # entries in one AppendEntries, all of one term

Log = tuple[Entry, ...]


class InconsistentIndex(Exception):
    """A leader's next or match index lies beyond the end of its log."""


class Replica(Node):
    """The state and log replication of a Raft node.

    Attributes:
        votes: The candidate that it voted for, by term.
        received: The members that voted for it.
        committed: Its commit index.
        next, match: A leader's indexes for each member.
        leader: The last leader that it heard from.
    """

    first_next: ClassVar[int] = 1
    first_match: ClassVar[int] = 0

    def __init__(self, rules: Variant) -> None:
        self.rules = rules
        self.role = INIT
        self.term = 0
        self.members: tuple[str, ...] = ()
        self.votes: dict[int, str] = {}
        self.received: tuple[str, ...] = ()
        self.log: Log = ()
        self.committed = self.first_match
        self.next: dict[str, int] = {}
        self.match: dict[str, int] = {}
        self.leader = ""

    def snapshot(self) -> object:
        """Return all fields as a tuple, in the order of `__init__`."""
        return (
            self.rules,
            self.role,
            self.term,
            self.members,
            self.votes,
            self.received,
            self.log,
            self.committed,
            self.next,
            self.match,
            self.leader,
        )

    def restore(self, saved: Any) -> None:
        """Set all fields from a `snapshot`."""
        self.__dict__.update(zip(_FIELDS, saved, strict=True))

    def reset(self, ctx: Context) -> None:
        """Restart the election timer."""
        ctx.set_timer(ELECTION, ELECTION_SECONDS)

    def follow(self, ctx: Context, term: int) -> None:
        """Become a follower in `term`."""
        self.role = FOLLOWER
        self.term = term
        self.reset(ctx)

    # ---- as a follower

    def follower_append(self, ctx: Context, sender: str, msg: AppendEntries) -> None:
        """Handle AppendEntries as a follower: check the previous entry, store, acknowledge and commit."""
        log, before = self.log, msg.prev_index
        fits = not before or (before <= len(log) and log[before - 1].term == msg.prev_term)
        if not fits or msg.term < self.term:
            ctx.send(sender, AppendRejected(self.term, self.last_index()))
            return
        self.leader = sender
        if msg.entries:
            self.store(msg.entries, before)
        self.term = msg.term
        ctx.send(sender, AppendSuccessful(self.last_term(), self.last_index()))
        self.commit(min(msg.leader_commit, before + len(msg.entries)))
        self.reset(ctx)

    def store(self, entries: Log, position: int) -> None:
        """Write entries into the log from position `position`, truncating it at the first conflict."""
        log = self.log
        if not self.rules.always_truncates:
            same = 0
            for entry, held in zip(entries, log[position:], strict=False):
                if entry.term != held.term:
                    break
                same += 1
            if same == len(entries):
                return
            entries, position = entries[same:], position + same
        self.log = log[:position] + entries

    def commit(self, upto: int) -> None:
        """Advance the commit index to `upto`, but not beyond the end of the log."""
        upto = min(upto, self.last_index())
        self.committed = max(self.committed, upto)

    def last_index(self) -> int:
        """Return the one-based index of the last log entry, or 0 if the log is empty."""
        return len(self.log)

    def last_term(self) -> int:
        """Return the term of the last log entry, or 0 if the log is empty."""
        return self.log[-1].term if self.log else 0

    def make_tables(self, ctx: Context) -> None:
        """Initialize a leader's next and match indexes for all members."""
        self.next = dict.fromkeys(self.members, len(self.log) + 1)
        self.match = {**dict.fromkeys(self.members, 0), ctx.name: len(self.log)}

    # ---- as a leader

    def replicate(self, ctx: Context) -> None:
        """Send AppendEntries to all other members."""
        made: dict[int, AppendEntries] = {}
        for member in self.members:
            if member != ctx.name:
                start = self.next[member]
                if start not in made:
                    made[start] = self.batch(start)
                ctx.send(member, made[start])

    def batch(self, start: int) -> AppendEntries:
        """Build the AppendEntries message for a member whose next index is `start`."""
        log = self.log
        if start > len(log) + 1:
            raise InconsistentIndex(f"next index {start}, but the log ends at {len(log)}")
        entries = one_term(log, start - 1)
        before = log[start - 2].term if start > 1 else 0
        return AppendEntries(self.term, before, start - 1, entries, self.committed)

    def client(self, ctx: Context, sender: str, msg: ClientMessage) -> None:
        """Append a client's command to the leader's log, and replicate it."""
        index = len(self.log) + self.first_next
        self.log += (Entry(msg.command, self.term, index),)
        self.match = {**self.match, ctx.name: index}
        self.replicate(ctx)

    def deposed(self, ctx: Context, term: int) -> bool:
        """Step down to follower if `term` is newer, and return whether that happened."""
        if term > self.term:
            ctx.cancel_timer(HEARTBEAT)
            self.follow(ctx, term)
            return True
        return False

    def rival_append(self, ctx: Context, sender: str, msg: AppendEntries) -> None:
        """Handle another leader's AppendEntries: step down if its term is newer, or else send it ours."""
        if not self.deposed(ctx, msg.term):
            ctx.send(sender, self.batch(self.next[sender]))

    def rejected(self, ctx: Context, sender: str, msg: AppendRejected) -> None:
        """Handle a rejection as leader: retry one entry earlier."""
        if not self.deposed(ctx, msg.term) and msg.term == self.term:
            self.next = {**self.next, sender: max(1, self.next[sender] - 1)}
            ctx.send(sender, self.batch(self.next[sender]))

    def successful(self, ctx: Context, sender: str, msg: AppendSuccessful) -> None:
        """Handle a follower's acknowledgement as leader, and advance the commit index."""
        if self.deposed(ctx, msg.term) or msg.term < self.term:
            return
        if msg.last_index > len(self.log):
            raise InconsistentIndex(f"{sender} stored {msg.last_index}, the log ends earlier")
        self.register(sender, msg.last_index, msg.last_index + 1)

    def register(self, member: str, index: int, following: int) -> None:
        """Record that a member has the log up to `index`, and advance the commit index."""
        self.next = {**self.next, member: following}
        self.match = {**self.match, member: max(index, self.match[member])}
        self.commit(commit_index(self.rules.commit, list(self.match.values())))


_FIELDS = tuple(Replica(Variant()).__dict__)


def one_term(log: Log, position: int) -> Log:
    """Return the next batch of entries from position `position` that all have the same term."""
    entries = log[position : position + BATCH_MAX]
    for place, entry in enumerate(entries):
        if entry.term != entries[0].term:
            return entries[:place]
    return entries
