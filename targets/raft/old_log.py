"""The zero-based log of akka-raft's older branches (raft-58b).

Index 0 ambiguously means "nothing before", "after an empty log" and "the first entry". An empty
heartbeat only postpones the election, and always names (1, 1) as the previous entry.
"""

from __future__ import annotations

from demi.interpose.actors.node import Context
from demi.targets.raft.messages import AppendEntries, AppendRejected, AppendSuccessful
from demi.targets.raft.node import RaftNode, with_rows
from demi.targets.raft.replica import one_term


@with_rows
class ZeroBasedNode(RaftNode):
    """A node whose indices start at 0; committed and match start at -1."""

    first_next = 0
    first_match = -1

    def last_index(self) -> int:
        """Return the zero-based index of the last entry, which is also 0 for an empty log."""
        return max(0, len(self.log) - 1)

    def make_tables(self, ctx: Context) -> None:
        """Initialize a leader's next and match indexes for all members."""
        self.next = dict.fromkeys(self.members, self.last_index())
        self.match = dict.fromkeys(self.members, -1)

    def batch(self, start: int) -> AppendEntries:
        """Build the AppendEntries message for a member whose next index is `start`."""
        entries = one_term(self.log, start)
        if not entries:
            return AppendEntries(self.term, 1, 1, (), self.committed)
        before = max(0, start - 1)
        term = self.log[before].term if before else 0
        return AppendEntries(self.term, term, before, entries, self.committed)

    def follower_append(self, ctx: Context, sender: str, msg: AppendEntries) -> None:
        """Store a leader's entries without checking the previous entry, as the old code did."""
        self.leader = sender
        if msg.entries:
            if msg.term < self.term:
                ctx.send(sender, AppendRejected(self.term, self.last_index()))
                return
            self.term = msg.term
            self.store(msg.entries, msg.entries[0].idx)
            ctx.send(sender, AppendSuccessful(self.last_term(), self.last_index()))
            self.commit(msg.leader_commit)
        self.reset(ctx)

    def commit(self, upto: int) -> None:
        """Commit the entries up to the zero-based index `upto`, as far as the log goes."""
        super().commit(min(upto, len(self.log) - 1))  # an empty log has no entry 0 to commit

    def rejected(self, ctx: Context, sender: str, msg: AppendRejected) -> None:
        """Handle a rejection as leader: resend from the follower's last index."""
        if not self.deposed(ctx, msg.term) and msg.term == self.term:
            self.next = {**self.next, sender: min(self.next[sender], msg.last_index)}
            ctx.send(sender, self.batch(self.next[sender]))

    def successful(self, ctx: Context, sender: str, msg: AppendSuccessful) -> None:
        """Handle a follower's acknowledgement as leader, without checking its term."""
        self.register(sender, msg.last_index, msg.last_index)
