"""The assumptions of demi that a target can deny with one line of its own.

A violation that needs an assumption is only possible, and its `condition` names that assumption. Traces store
these texts. The baseline excuses a violation under any other condition.
"""

from __future__ import annotations

SURVIVES_POWER_LOSS = (
    'the system is meant to survive a power loss; faults=["power_loss", ...] states that'
)
SURVIVES_TORN_WRITE = (
    "the system is meant to survive a power loss during a write;"
    ' faults=["power_loss", "torn_write", ...] states that'
)
SURVIVES_FAILED_WRITE = (
    "the system is meant to survive a failed write;"
    ' faults=["disk_error", "disk_full", ...] states that'
)
HAS_FAILOVER = "the others must take writes while one server is away; failover=SECONDS states that"
SILENCE_IS_A_HANG = "without progress are a hang; eventually(within=SECONDS) states a limit"
PREEMPTS_STATEMENTS = "a thread is preempted between statements of a module that is not in switches"
PREEMPTS_LINES = "is preempted between two lines"

KEYS_EXPIRE = "keys_expire"
"""The setting with which a store of registers says that an old key may be missing."""
FAULTS_WITHOUT_POWER_LOSS = (
    'faults=["crash", "cut", "pause", "isolate", "crash_all", "cut_one_way", "slow_disk",'
    ' "terminate"]'
)
_DENIALS = {
    SURVIVES_POWER_LOSS: f"give the target {FAULTS_WITHOUT_POWER_LOSS}",
    SURVIVES_TORN_WRITE: f"give the target {FAULTS_WITHOUT_POWER_LOSS}",
    SURVIVES_FAILED_WRITE: f"give the target {FAULTS_WITHOUT_POWER_LOSS}",
    HAS_FAILOVER: "give the target failover=False",
    SILENCE_IS_A_HANG: "pass --set hang_limit=0, or a higher limit",
    PREEMPTS_STATEMENTS: "pass --set try_switches=",
    PREEMPTS_LINES: "give the target holds=False",
}


def find_denial(condition: str) -> str:
    """Return how a user says that a condition does not hold, or "" if only the baseline can."""
    return next((line for assumption, line in _DENIALS.items() if assumption in condition), "")
