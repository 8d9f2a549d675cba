"""Select the workload of a target by the operations that it gives, or check the user's own."""

from __future__ import annotations

import inspect
from collections.abc import Collection

from demi.authoring.inputs import bind
from demi.authoring.workloads.kinds import KINDS, OWN_KIND, WITH_REMOVALS
from demi.authoring.workloads.workload import Workload
from demi.core.clusters.client_lines import SETUP, STATE
from demi.core.errors import TargetError, user_line
from demi.history.workloads.checker import Promises

SUPPORTING = "connect", SETUP, STATE
"""What a target can give beside the operations of its workload."""
_RESERVED_ARGUMENTS = "host", "hosts", "addresses", "client", "f", "timeout"


def select_workload(
    given: Collection[str], promises: Promises, own: object
) -> tuple[str, Workload]:
    """Return the name of a workload's kind, and the workload. Raise TargetError if none fits."""
    names = {*given} - {*SUPPORTING}
    if own is not None:
        return OWN_KIND, _validate_own(own, names, promises)
    if promises.stale_reads:
        if names == {*WITH_REMOVALS["register"].operations}:
            remedy = (
                "leave out remove, or give add, remove and read of a set, whose reads may be stale"
            )
            raise TargetError("remove cannot go with stale_reads", where=user_line(), remedy=remedy)
        if names != {"write", "read"} or promises.fresh_reads:
            remedy = "it is for write and read; a set or log allows stale reads unless it has fresh_reads"
            raise TargetError(
                "stale_reads does not fit this workload", where=user_line(), remedy=remedy
            )
        return "keys", KINDS["keys"]
    for kind, workload in *KINDS.items(), *WITH_REMOVALS.items():
        if names == {*workload.operations}:
            return kind, workload
    known = "; ".join(
        f"{' and '.join(one.operations)} ({kind})" for kind, one in KINDS.items() if kind != "keys"
    )
    raise TargetError(
        f"no workload has the operations {', '.join(sorted(names))}"
        if names
        else "the workload has no operations",
        where=user_line(),
        remedy=f"give one of these: {known}. A set or registers may also have remove, and workload="
        " takes one of your own",
    )


def _validate_own(workload: object, performed: set[str], promises: Promises) -> Workload:
    def fail(what: str, remedy: str) -> TargetError:
        return TargetError(what[:200], where=user_line(), remedy=remedy)

    example = 'as in demi.Workload({"deposit": ["amount"], "read": []}, generate, check)'
    if not (
        isinstance(workload, Workload)
        and isinstance(workload.operations, dict)
        and workload.operations
    ):
        raise fail(f"workload={workload!r}", f"give a workload with operations, {example}")
    for name, arguments in workload.operations.items():
        if not _is_name(name) or name in SUPPORTING:
            remedy = f"use letters, digits and underscores, and none of {', '.join(SUPPORTING)}"
            raise fail(f"an operation cannot be called {name!r}", remedy)
        are_names = isinstance(arguments, list | tuple) and all(map(_is_name, arguments))
        if not are_names or len({*arguments} - {*_RESERVED_ARGUMENTS}) < len(arguments):
            remedy = f"give a list of names other than {', '.join(_RESERVED_ARGUMENTS)}, {example}"
            raise fail(f"the arguments of {name} are {arguments!r}", remedy)
    if performed != {*workload.operations}:
        what = f"the workload has {', '.join(workload.operations)}, but the target performs"
        remedy = "give a function or a command for each, by name, in operations="
        raise fail(f"{what} {', '.join(sorted(performed)) or 'nothing'}", remedy)
    if not inspect.isgeneratorfunction(workload.generate):
        raise fail(
            "the workload's generate is no generator function",
            'yield each call, as in yield turn.call("read")',
        )
    if promises != Promises(failover=promises.failover):
        what = (
            "fresh_reads, stale_reads, exactly_once and level are only for the built-in workloads"
        )
        raise fail(what, "check such a promise in the workload's own function")
    bind(workload.generate, (), "the generator", 1)
    bind(workload.check, (), "the checker", 1)
    if workload.eventually is not None:
        bind(workload.eventually, (), "the checker", 1)
    return workload


def _is_name(name: object) -> bool:
    return isinstance(name, str) and name.isidentifier() and name.isascii()
