"""Workloads of a user's own for `limited.py`."""

import demi


def add_and_read(turn):
    yield turn.call("add", turn.new_value())
    yield turn.call("read")


def insist(turn):
    while not (yield turn.call("add", turn.new_value())).is_ok:
        pass
    yield turn.call("read")


def give_up(turn):
    if (yield turn.call("add", turn.new_value())).is_ok:
        yield turn.call("read")


def stage_and_commit(turn):
    if (yield turn.call("stage", turn.new_value())).is_ok:
        yield turn.pause(0.3)
        yield turn.call("commit")
    yield turn.call("read")


def list_due(operations):
    """Return the last read, and the writes that precede it."""
    done = [one for one in operations if one.status == "ok"]
    reads = [one for one in done if one.f == "read"]
    adds = [one for one in done if reads and one.f == "add" and one.back < reads[-1].call]
    return reads[-1] if reads else None, adds


def has_all(operations):
    last, adds = list_due(operations)
    missing = [one for one in adds if one.argument not in last.result]
    return (f"{missing[0].argument} is missing", [missing[0], last]) if missing else None


def counts_all(operations):
    last, adds = list_due(operations)
    return f"it counts {last.result} of {len(adds)}" if adds and last.result < len(adds) else None


def commits_own(operations):
    reads = (one for one in operations if one.f == "read" and one.result)
    return "a commit has found nothing" if any(0 in one.result for one in reads) else None


def anything(operations):
    return None


KINDS = {"add": ["value"], "read": []}
plain = demi.Workload(KINDS, add_and_read, anything)
values = demi.Workload(KINDS, add_and_read, anything, eventually=has_all)
insisting = demi.Workload(KINDS, insist, anything, eventually=has_all)
giving_up = demi.Workload(KINDS, give_up, anything, eventually=has_all)
counter = demi.Workload(KINDS, add_and_read, anything, eventually=counts_all)
staging = demi.Workload(
    {"stage": ["value"], "commit": [], "read": []}, stage_and_commit, commits_own
)
