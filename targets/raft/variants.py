"""The behaviours that differ between the akka-raft branches of DEMi's case studies.

Each bug is a small set of these flags, and the variant "fixed" has all of them off.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class Variant:
    """The deviations of a Raft node from the correct one.

    Attributes:
        zero_based: Use the old log, which counts from 0 and checks little (raft-58b).
        counts_every_vote: Count duplicate votes (raft-45).
        trusts_stale_terms: Count votes of older terms (raft-46).
        forgets_votes: Forget the own vote when a candidate steps down (raft-56).
        candidate_votes: Let a candidate that has not voted grant a vote and stay a candidate.
        late_tables: Initialize a leader's indexes only when ElectedAsLeader arrives (raft-58a).
        commit: "order" commits what a majority stores. "mode" commits the most frequent match index
            (raft-42), with ties broken like Scala's hash map, and "mode-max" with ties to the highest.
        always_truncates: Truncate the log after new entries even without a conflict (raft-66).
        blind_votes: Grant votes without comparing logs.
        quiet_votes: Do not restart the election timer when granting a vote.
        restless: Do not rearm the timer after a candidate's timeout.
    """

    zero_based: bool = False
    counts_every_vote: bool = False
    trusts_stale_terms: bool = False
    forgets_votes: bool = False
    candidate_votes: bool = False
    late_tables: bool = False
    commit: str = "order"
    always_truncates: bool = False
    blind_votes: bool = False
    quiet_votes: bool = False
    restless: bool = False


VARIANTS = {
    "fixed": Variant(),
    "raft-45": Variant(counts_every_vote=True),
    "raft-46": Variant(trusts_stale_terms=True),
    # A candidate that steps down before it votes has nothing to forget: as on the branch of the study,
    # it votes and stays one.
    "raft-56": Variant(forgets_votes=True, candidate_votes=True),
    "raft-58a": Variant(late_tables=True),
    # The ambiguous index only does harm in its own company: the whole branch.
    "raft-58b": Variant(
        zero_based=True,
        candidate_votes=True,
        late_tables=True,
        commit="mode",
        always_truncates=True,
        blind_votes=True,
        quiet_votes=True,
        restless=True,
    ),
    "raft-42": Variant(commit="mode"),
    "raft-42-max": Variant(commit="mode-max"),
    "raft-66": Variant(always_truncates=True),
}


def commit_index(rule: str, match: Sequence[int]) -> int:
    """Compute the commit index from all members' match indexes, by the variant's `rule`."""
    if rule == "order":
        return sorted(match)[(len(match) + 1) // 2 - 1]
    counts = {index: match.count(index) for index in match}
    most = max(counts.values())
    tied = [index for index in counts if counts[index] == most]
    return max(tied) if rule == "mode-max" else max(reversed(tied), key=_scala_bucket)


def _scala_bucket(index: int) -> int:
    """Bucket of an Int in a 16-bucket scala.collection.mutable.HashMap.

    Iteration goes from high buckets to low, and within one from the newest.
    """
    mixed = (index * 0x9E3775CD) & 0xFFFFFFFF
    mixed = int.from_bytes(mixed.to_bytes(4, "big"), "little")
    mixed = (mixed * 0x9E3775CD) & 0xFFFFFFFF
    rotated = (mixed >> 4) | (mixed << 28)
    return (rotated >> 28) & 15
