"""The switches by which the history of an old trace is judged as it was when it was recorded."""

from __future__ import annotations

from typing import NamedTuple

VERSION = "workload_version"
"""The setting by which traces of earlier releases keep their clients and checks."""
NEWEST_VERSION = 7


class WorkloadLegacy(NamedTuple):
    """All are false in a new run."""

    ignores_disagreement: bool
    """Servers may disagree about a write with an unknown outcome."""
    guesses_followers: bool
    """Any error that mentions a role makes a server a follower."""
    blames_oldest_value: bool
    """The loss of a queue names its oldest missing value, which a failed dequeue may have taken."""
    searches_registers: bool
    """Registers are checked by a search, which can give up."""
    ignores_unknown_removals: bool
    """Servers may disagree about a removal with an unknown outcome."""
    ignores_relapses: bool
    """A value may keep disappearing from reads."""
    ignores_stuck_changes: bool
    """A change of members need never succeed."""
    withholds_variables: bool
    """The client gets none of the user's environment variables."""
    blames_client_pauses: bool
    """The limit for a recovery can expire before a client has tried again."""
    has_frozen_client: bool
    """The client is that of `legacy_client/`, which seeds itself and takes no operations."""
    has_unnamed_anomalies: bool
    """An anomaly of transactions is one paragraph, and a lost append may be reported as a cycle."""
    hides_history: bool
    """A function under `@target.history` does not get the workload's operations."""
    ignores_overwrites: bool
    """With `stale_reads`, a key may keep a value that has been overwritten."""
    ignores_workers: bool
    """No run waits for a lease, no request is a fault point, and a worker in Node gets no agent."""
    passes_without_evidence: bool
    """Nothing has to be read back, an outage hides a loss, and any new text restarts a deadline."""
    overwrites_evidence: bool
    """Registers get new keys only in bursts, after an unlogged trial, and any one server returns them."""
    counts_own_load: bool
    """Extra clients stay connected, share processes with the others, and deadlines ignore their load."""
    never_rests_writers: bool
    """The function `eventually` decides while the clients write, and one right read satisfies it."""
    merges_complaints: bool
    """All sentences of a user's checker have one fingerprint."""
    trusts_clients: bool
    """No fresh client comes, none is renewed, and a program has no contender and may never end."""
    believes_ok_false: bool
    """A program's answer `"ok": false` is a success, unless it has the key `error`."""
    judges_by_names: bool
    """In any workload, a requested `dequeue` or `poll` adds no load."""
    ends_at_wrong_read: bool
    """Nothing is checked after a wrong result, its key is overwritten as usual, and no key may expire."""
    judges_only_steady_failover: bool
    """Calls have times only under `failover`, which applies only to a healthy cluster with a steady load."""
    overlooks_leaving_leader: bool
    """A server that is being removed gets no action, and its followers are blamed for their refusals."""


def legacy_of(version: int) -> WorkloadLegacy:
    return WorkloadLegacy(
        ignores_disagreement=version < 2,
        guesses_followers=version < 3,
        blames_oldest_value=version < 3,
        searches_registers=version < 3,
        ignores_unknown_removals=version < 4,
        ignores_relapses=version < 4,
        ignores_stuck_changes=version < 4,
        withholds_variables=version < 4,
        blames_client_pauses=version < 4,
        has_frozen_client=version < 5,
        has_unnamed_anomalies=version < 5,
        hides_history=version < 5,
        ignores_overwrites=version < 5,
        ignores_workers=version < 5,
        passes_without_evidence=version < 5,
        overwrites_evidence=version < 6,
        counts_own_load=version < 6,
        never_rests_writers=version < 6,
        merges_complaints=version < 6,
        trusts_clients=version < 6,
        believes_ok_false=version < 7,
        judges_by_names=version < 7,
        ends_at_wrong_read=version < 7,
        judges_only_steady_failover=version < 7,
        overlooks_leaving_leader=version < 7,
    )
