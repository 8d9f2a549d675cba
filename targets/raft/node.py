"""The roles and elections of a Raft node, modelled on akka-raft.

The model keeps what determines the size of runs: candidates and new leaders send themselves a message
before acting, a message that changes the role is forwarded to the node itself, and timers are rearmed
as often as in the original. Each role is a table from message type to handler. Nothing survives a
crash.

Unlike in akka-raft, a term never decreases, a deposed leader keeps its votes, and a follower commits
only entries that it is known to share with the leader.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, ClassVar, TypeVar

from demi.interpose.actors.node import Context
from demi.targets.raft.invariants import CANDIDATE, FOLLOWER, INIT, LEADER
from demi.targets.raft.messages import (
    AppendEntries,
    AppendRejected,
    AppendSuccessful,
    BeginElection,
    ChangeConfiguration,
    ClientMessage,
    DeclineCandidate,
    ElectedAsLeader,
    RequestConfiguration,
    RequestVote,
    VoteCandidate,
)
from demi.targets.raft.replica import ELECTION, HEARTBEAT, HEARTBEAT_SECONDS, Replica

Handler = Callable[[Any, Context, str, Any], None]
_Raft = TypeVar("_Raft", bound="RaftNode")

ROWS = {
    INIT: {ChangeConfiguration: "configured", AppendEntries: "ask_configuration"},
    FOLLOWER: {RequestVote: "follower_asked", AppendEntries: "follower_append"},
    CANDIDATE: {
        BeginElection: "begin_election",
        RequestVote: "candidate_asked",
        VoteCandidate: "vote",
        AppendEntries: "candidate_append",
    },
    LEADER: {
        ElectedAsLeader: "elected",
        RequestVote: "voted_down",
        VoteCandidate: "voted_down",
        DeclineCandidate: "voted_down",
        ClientMessage: "client",
        AppendEntries: "rival_append",
        AppendRejected: "rejected",
        AppendSuccessful: "successful",
    },
}
"""The handler of each message type in each role. Messages without one are ignored."""


def with_rows(cls: type[_Raft]) -> type[_Raft]:
    """A class decorator that resolves the handler names in `ROWS` to the class's methods."""
    cls.rows = {
        role: {kind: getattr(cls, name) for kind, name in row.items()} for role, row in ROWS.items()
    }
    return cls


@with_rows
class RaftNode(Replica):
    """A Raft node, which adds roles and elections to the log replication of `Replica`."""

    rows: ClassVar[dict[str, dict[type, Handler]]] = {}

    def on_message(self, ctx: Context, sender: str, msg: object) -> None:
        """Dispatch a message to its handler for the current role, if there is one."""
        handle = self.rows[self.role].get(type(msg))
        if handle is not None:
            handle(self, ctx, sender, msg)

    def on_timer(self, ctx: Context, name: str) -> None:
        """Send heartbeats as a leader, or start a new election on an election timeout."""
        if name == HEARTBEAT:
            ctx.set_timer(HEARTBEAT, HEARTBEAT_SECONDS)  # it repeats, whatever the role has become
            if self.role == LEADER:
                self.replicate(ctx)
        elif self.role == FOLLOWER:
            self.reset(ctx)
            self.candidacy(ctx)
            self.reset(ctx)
        elif self.role == CANDIDATE:
            self.candidacy(ctx)
            if not self.rules.restless:
                self.reset(ctx)

    # ---- init

    def configured(self, ctx: Context, sender: str, msg: ChangeConfiguration) -> None:
        """Handle the bootstrap message: store the members, and become a follower."""
        self.members = msg.members
        self.next = dict.fromkeys(msg.members, self.first_next)
        self.match = dict.fromkeys(msg.members, self.first_match)
        self.reset(ctx)
        self.follow(ctx, self.term)

    def ask_configuration(self, ctx: Context, sender: str, msg: AppendEntries) -> None:
        """Request the configuration from a leader, as a node that has none yet."""
        ctx.send(sender, RequestConfiguration())

    # ---- elections

    def candidacy(self, ctx: Context) -> None:
        """Become a candidate in the next term."""
        self.role = CANDIDATE
        self.term += 1
        self.received = ()
        ctx.send(ctx.name, BeginElection())

    def begin_election(self, ctx: Context, sender: str, msg: BeginElection) -> None:
        """Request votes from all other members, and vote for this node."""
        ask = RequestVote(self.term, ctx.name, self.last_term(), self.last_index())
        for member in self.members:
            if member != ctx.name:
                ctx.send(member, ask)
        if self.term not in self.votes:
            self.received += (ctx.name,)
            self.note_vote(self.term, ctx.name)

    def may_vote(self, ask: RequestVote) -> bool:
        """Return whether this node has not voted for another candidate in the request's term."""
        return self.votes.get(ask.term, ask.candidate) == ask.candidate

    def note_vote(self, term: int, candidate: str) -> None:
        """Record this node's vote in a term, discarding its votes in other terms."""
        self.votes = {term: candidate}

    def answer(self, ctx: Context, sender: str, ask: RequestVote) -> None:
        """Grant a vote request, unless the candidate's log is less up to date."""
        mine = (self.last_term(), self.last_index())
        if (ask.last_term, ask.last_index) < mine and not self.rules.blind_votes:
            ctx.send(sender, DeclineCandidate(self.term))
        else:
            self.note_vote(ask.term, ask.candidate)
            ctx.send(sender, VoteCandidate(self.term))

    def follower_asked(self, ctx: Context, sender: str, ask: RequestVote) -> None:
        """Handle a vote request as a follower."""
        if ask.term > self.term:
            self.term = ask.term
            ctx.forward(sender, ask)
        elif ask.term == self.term and self.may_vote(ask):
            if not self.rules.quiet_votes:
                self.reset(ctx)
            self.answer(ctx, sender, ask)
        else:
            ctx.send(sender, DeclineCandidate(self.term))

    def candidate_asked(self, ctx: Context, sender: str, ask: RequestVote) -> None:
        """Handle a vote request as a candidate."""
        if ask.term < self.term:
            stale = self.rules.trusts_stale_terms
            ctx.send(sender, DeclineCandidate(ask.term if stale else self.term))
        elif ask.term == self.term and not self.may_vote(ask):
            ctx.send(sender, DeclineCandidate(ask.term))
        elif ask.term == self.term and self.rules.candidate_votes:
            self.answer(ctx, sender, ask)
        else:
            ctx.forward(sender, ask)
            self.step_down(ctx, ask.term)

    def step_down(self, ctx: Context, term: int) -> None:
        """Give up the candidacy, and become a follower in `term`."""
        if self.rules.forgets_votes:
            self.votes = {}
        self.follow(ctx, term)

    def vote(self, ctx: Context, sender: str, msg: VoteCandidate) -> None:
        """Count a vote as a candidate, and become leader on reaching a majority."""
        if msg.term > self.term:
            self.step_down(ctx, msg.term)
        elif msg.term < self.term and not self.rules.trusts_stale_terms:
            ctx.send(sender, DeclineCandidate(self.term))
        elif sender not in self.received or self.rules.counts_every_vote:
            self.received += (sender,)
            if len(self.received) * 2 > len(self.members):
                self.win(ctx)

    def win(self, ctx: Context) -> None:
        """Become the leader, and stop the election timer."""
        if not self.rules.late_tables:
            self.make_tables(ctx)
        self.role = LEADER
        ctx.send(ctx.name, ElectedAsLeader())
        ctx.cancel_timer(ELECTION)

    def voted_down(self, ctx: Context, sender: str, msg: Any) -> None:
        """Become a follower if the message has a newer term."""
        if msg.term > self.term:
            self.follow(ctx, msg.term)  # the heartbeat timer goes on

    def candidate_append(self, ctx: Context, sender: str, msg: AppendEntries) -> None:
        """Handle AppendEntries as a candidate: step down unless its term is older."""
        if msg.term >= self.term:
            ctx.forward(sender, msg)
            self.step_down(ctx, self.term)

    def elected(self, ctx: Context, sender: str, msg: ElectedAsLeader) -> None:
        """Start replicating and sending heartbeats, as a newly elected leader."""
        if self.rules.late_tables:
            self.make_tables(ctx)
        self.replicate(ctx)
        ctx.set_timer(HEARTBEAT, HEARTBEAT_SECONDS)
