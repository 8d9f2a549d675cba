"""The words in the lines that a workload's client logs. `operations.py` reads them as a history.

    n1 add(700001) begins: 12.345      at this time
    n1 add(700001) ok                  it took effect
    n1 add(700001) fails: REASON       it certainly had no effect
    n1 add(700001) unknown: REASON     it may have taken effect, or may do so later
    n1 read() ok: "700001-700004 700006"
    n1 read() malformed: REASON        the user's operation returned something of the wrong shape
    n1+ add(700002) begins: 12.345     a further client of n1; so are `n1+2`, `n1+3` and so on
    n1! compact() begins               an administrative action
    n1~ lease() ok                     a background operation, of which only the end is logged

The client has a copy of this file, so it imports only the standard library.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable
from typing import Any

BEGINS, OK, FAILS, UNKNOWN, MALFORMED = "begins", "ok", "fails", "unknown", "malformed"
SECOND, OPERATOR, IN_BACKGROUND = "+", "!", "~"
"""The marks that can follow a server's name in the name of a client."""
NOT_THE_LEADER = re.compile(
    r"^Refused:|(?:not|only|ask|try|use)[ _]?(?:the |a |writable)?(?:leader|primary|master)(?![ _]key)"
    r"|\b(?:follower|redirect)(?!\w*\.py)|\bleader is (?!un|not|down|lost|none)"
    r"|read.?only (?:replica|slave|standby|server|node|transaction|option)",
    re.I,
)
"""The errors with which a server that works leaves an operation to another one."""
RESTS, WORKS = "rests", "works"
"""Between the lines `n1 rests` and `n1 works`, the clients of n1 leave out their operations."""
VERSION_LINE = "workload version"
WORKLOAD_RULES = 8
"""The version of the clients and checkers, which the first line of the log and the header of a trace state.
Increase it with any change after which a stored trace may no longer replay."""
COMPARISON, ENDS, RESTED, OMITS = "comparison", "ends", "rested", "omits"
WRITERS_RESTED = "writers have rested in vain"
"""The clients have left out their writes for `recovery` seconds, and `eventually` is still not satisfied."""
SETUP, STATE, ADMIN, BACKGROUND = "setup", "state", "admin", "background"
LEFT_OUT = "is left out"
"""Follows the name of an action that makes no sense at its moment."""
CLIENT_ERROR = "demi_client error"
"""Begins a line that ends the search with an error in the target."""
CLIENT_DIED, CLIENT_FAILED = "demi_client died", "demi_client failed"
"""A program has ended after its first answer, or has otherwise not answered. Without a fault, both are
errors in the target."""
FRESH = "+0"
"""The mark of a client with a new library object, which tells a stuck client from a stuck server."""
RENEW, RENEWAL = "renew", "renewal"
RENEWAL_END = f"{RENEWAL} {ENDS}"
"""This line answers the order `RENEW`, once every steady client has dropped its library object."""
VERSIONS = "versions"
"""The shape of a result that is a value, None, or a list of the concurrent versions of a key."""
STEADY_KEYS = "k1", "k2"
"""The keys on which the clients contend."""
TRIAL_KEYS = "k5001", "k5002"
"""With these the clients try whether a target has room for new keys, so a wrong result is no anomaly."""
NO_NEW_KEYS = "clients use only the keys k1 and k2, since new keys did not keep values of their own"
SET_UP_AGAIN = "set up again"
"""The order that follows an erasure of all disks by the control of a search."""
DO, LOAD, WAKE, BURST_ORDER = "do", "load", "wake", "burst"
OVERTAKE, REQUEST_ORDER, QUIET_ORDER = "overtake", "request", "quiet"
CONNECT = "connect"
"""The order that lets a client call the target's function of this name, ahead of its first operation."""
WRITE, READ, CHECK, REMOVE = "write", "read", "check", "remove"
"""What a search can request: one write, one read, or a read of all data."""
FILL_ORDER, IS_OVER = "fill", "is over"
FILL_BEGINNING, FILL_END = f"{FILL_ORDER} {BEGINS}", f"{FILL_ORDER} {ENDS}: "
FILL_OVER, STOP_FILL = f"{FILL_ORDER} {IS_OVER}", f"{FILL_ORDER} stops"
"""`client/fills.py` explains these."""
COMPACTS = "compacts its files"
"""The machine adds this after a server's name to the lines of a fill."""
FIRST_FILL_VALUE = 100_001
FILL_KEYS = tuple(f"k{number}" for number in range(9001, 9017))
"""A fill writes these in turn. It stops soon after a compaction, so that most of them are then in no log."""
QUIET_BEGINNING, QUIET_END = f"{QUIET_ORDER} {BEGINS}", f"{QUIET_ORDER} {ENDS}"
"""Between these lines, the steady clients begin no round."""
PAUSES = "pauses"
"""The line `n1 pauses` says that the next operation of that client belongs to the same round."""
FIRST_GIVEN_VALUE, FIRST_VALUE, FIRST_LATER_VALUE = 600_001, 700_001, 800_001
"""Values have six digits, so that they stand out in the servers' messages and logs. Those of exported steps,
those of the steady clients and those after a list of operations each have a range of their own."""
GENERATED, LISTED, PROBES = "generated", "listed", "probes"
READS, REREADS = "reads", "rereads"
"""Under these loads the clients only read: the first accompanies a list of operations, the second ends it."""
BURST_BEGINNING, BURST_END = f"{BURST_ORDER} {BEGINS}: ", f"{BURST_ORDER} {ENDS}"
BURST_CLIENTS = 6
FIRST_REQUEST_CLIENT, REQUEST_CLIENTS = 2 + BURST_CLIENTS, 32
"""Requested operations go to `n1+8`, `n1+9` and so on. If so many hang on one server, further ones wait."""
FILL_CLIENT = FIRST_REQUEST_CLIENT + REQUEST_CLIENTS
FIRST_BURST_ADDRESS = 1001
"""To Maelstrom's nodes, the clients of bursts and requests are c1001, c1002 and so on."""
PLAN_FILE = "demi_workload.json"
FAULT_LINK = "demi-fault-in-force"
"""The client can read this link in its folder while a fault awaits its repair."""
SEED_LINK = "/dev/demi-seed"
"""On the simulated machine, the client reads the seed of its run as the target of this link."""


def is_read_only(operation: str) -> bool:
    """This is the one meaning that a name has in every workload; see `effects.py` for the others."""
    return operation.startswith("read")


def server_of(client: str) -> str:
    """Return the server that a client such as `n1+2` calls."""
    return client.partition(SECOND)[0]


def is_extra(client: str) -> bool:
    """Return whether a client works only in bursts, on request or as a fresh one."""
    return client.partition(SECOND)[2].isdigit()


def is_fresh(client: str) -> bool:
    return client.endswith(FRESH)


def is_for_requests(client: str) -> bool:
    return is_extra(client) and int(client.partition(SECOND)[2]) >= FIRST_REQUEST_CLIENT


def is_for_fills(client: str) -> bool:
    return client.endswith(f"{SECOND}{FILL_CLIENT}")


def count_filled(lines: Iterable[str]) -> int:
    """Return how many writes a fill has begun, given its lines. A kill may have come before its end."""
    count = 0
    for line in lines:
        if line.startswith(FILL_END):
            return int(line.removeprefix(FILL_END))
        count += is_for_fills(line.partition(" ")[0]) and f") {BEGINS}" in line
    return count


def list_compactors(lines: Iterable[str]) -> list[str]:
    """Return the servers that have compacted their files, given the lines of a fill."""
    return [line.split()[0] for line in lines if line.endswith(f" {COMPACTS}")]


def format_ranges(values: Iterable[int]) -> str:
    """Return values in their order, with runs joined as in `1-4 6`. The read of a set is logged so."""
    runs: list[list[int]] = []
    for value in values:
        if runs and runs[-1][1] + 1 == value:
            runs[-1][1] = value
        else:
            runs.append([value, value])
    return " ".join(str(first) if first == last else f"{first}-{last}" for first, last in runs)


def parse_ranges(text: str) -> list[range]:
    runs = re.findall(r"(-?\d{1,40})(?:-(-?\d{1,40}))?", text)
    return [range(int(first), int(last or first) + 1) for first, last in runs]


def from_ranges(text: str) -> list[int]:
    """Return the values of a result of `format_ranges`."""
    return [value for run in parse_ranges(text) for value in run]


def choose_version(result: Any, find_order: Callable[[int], int | None]) -> Any:
    """Return the value of a read that counts, also if it has returned a list of concurrent versions.

    That is the one whose write began last, unless one has no write at all and so must be reported.
    """
    if not isinstance(result, list):
        return result
    orders = {value: find_order(value) for value in result}
    return max(result, key=lambda value: (orders[value] is None, orders[value] or 0))
