"""A small model of Spark with three concurrency bugs that DEMi studied (NSDI'16, table 1).

The model has only a master, an application and workers, so its runs need fewer deliveries than Spark's,
and the published figures are only an upper bound. Inputs create workers, run jobs, submit a driver, and
crash and restart the master.

`--set tasks=20` splits jobs into many tasks (Ousterhout et al., "The case for tiny tasks in compute
clusters", HotOS'13), which lengthens only spark-2294. `--set extra=1` starts more reads than needed.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any, NamedTuple

from demi.core.errors import TargetError
from demi.core.events import External, Item, Kind
from demi.core.invariant import Detail, Invariant, StateInvariant, View
from demi.core.target import Bug, Choice, Config, Profile, Target
from demi.core.world import World
from demi.interpose.actors.node import Node
from demi.interpose.actors.world import ActorWorld
from demi.targets.spark.application import Application, Decision
from demi.targets.spark.master import Master
from demi.targets.spark.messages import CreateWorker, RunJob, SubmitDriver
from demi.targets.spark.worker import Worker

MASTER, APPLICATION = "master", "application"
STEPS = 3000


class Seen(NamedTuple):
    """The observed state of a Spark node. Fields of other roles are empty."""

    workers: tuple[str, ...] = ()
    applications: int = 0
    drivers: tuple[tuple[str, str | None], ...] = ()
    finished: tuple[int, ...] = ()
    decisions: tuple[Decision, ...] = ()
    up: bool = False


def observe(node: Any) -> Seen:
    """Return the observed state of the master, the application or a worker."""
    if isinstance(node, Master):
        drivers = tuple(sorted(node.drivers.items()))
        return Seen(node.workers, len(node.applications), drivers)
    if isinstance(node, Application):
        return Seen(finished=node.finished, decisions=node.decisions)
    return Seen(up=node.up)


def make(config: Config) -> World:
    """Build the world of the master, the application and workers that wait to be created."""
    nodes: dict[str, Callable[[], Node]] = {
        MASTER: lambda: Master(config["forgets_worker"], config["stores_again"]),
        APPLICATION: lambda: Application(
            config["inverts_locality"], config["tasks"], config["extra"], config["counts_late"]
        ),
    }
    nodes |= {f"w{number}": Worker for number in range(1, config["workers"] + 1)}
    return ActorWorld(
        nodes,
        observe=observe,
        network="fifo",
        lossy=config["lossy"],
        inputs={
            "create": lambda args: CreateWorker(),
            "job": _job,
            "driver": lambda args: SubmitDriver(),
        },
    )


def _job(args: object) -> RunJob:
    """Convert the arguments of a `job` input to its message. Raises TargetError if they are invalid."""
    if not isinstance(args, dict) or not isinstance(args.get("job"), int):
        raise TargetError('input "job" needs {"job": number}')
    return RunJob(args["job"])


def inversion(view: View) -> Detail | None:
    """Report a violation if the last scheduling decision passed over a node-local task."""
    seen = view.state(1)
    if seen is None or not seen.decisions or not seen.decisions[-1].passed_over:
        return None
    last = seen.decisions[-1]
    text = f"job {last.job} gave {last.worker} a {last.locality} task before a NODE_LOCAL one"
    return Detail((APPLICATION,), text)


def invariants(config: Config) -> Sequence[Invariant]:
    """Return the invariant against locality inversion. Exceptions in handlers are always reported."""
    doc = "an executor gets the task whose data is on its node first"
    return [StateInvariant("LocalityInversion", doc, inversion)]


def profile(config: Config) -> Profile:
    """Return the fuzzing profile: create all workers, then run jobs, submit drivers and crash the master."""
    prefix: list[Item] = [
        External(Kind.INJECT, (f"w{number}",), "create")
        for number in range(1, config["workers"] + 1)
    ]
    choices = [Choice("job", 4.0, _run_job)]
    if config["failures"]:
        choices += [Choice("driver", 1.0, _submit), Choice("recover", 1.0, _recover)]
    return Profile(
        prefix=tuple(prefix),
        choices=tuple(choices),
        items=(config["jobs"], config["jobs"]),
        spacing=(0, 20),
        steps=STEPS,
        weights={"!recovery": 0.2},
        strategy="random",
    )


def _run_job(draw: Callable[[int], int], names: Sequence[str], i: int) -> Sequence[External]:
    """Generate the input that runs job number `i`."""
    return [External(Kind.INJECT, (APPLICATION,), "job", {"job": i})]


def _submit(draw: Callable[[int], int], names: Sequence[str], i: int) -> Sequence[External]:
    """Generate the input that submits a driver."""
    return [External(Kind.INJECT, (MASTER,), "driver")]


def _recover(draw: Callable[[int], int], names: Sequence[str], i: int) -> Sequence[External]:
    """Generate a crash of the master, and its restart."""
    return [External(Kind.CRASH, (MASTER,)), External(Kind.RESTART, (MASTER,))]


DEFAULTS = {
    "counts_late": False,
    "extra": 0,
    "failures": True,
    "forgets_worker": False,
    "inverts_locality": False,
    "jobs": 7,
    "lossy": True,
    "stores_again": False,
    "tasks": 2,
    "workers": 8,
}

BUGS = {
    "spark-2294": Bug(
        "spark-2294",
        "a task without preference is launched before one that is local to the node",
        {"inverts_locality": True, "failures": False, "workers": 15, "jobs": 15},
        "LocalityInversion",
    ),
    "spark-3150": Bug(
        "spark-3150",
        "recovery reads a driver without worker and dereferences null",
        {"forgets_worker": True, "workers": 8, "jobs": 12},
        "crash/AttributeError",
    ),
    "spark-9256": Bug(
        "spark-9256",
        "an application that registers twice is stored twice, which kills the master",
        {"stores_again": True, "failures": False, "workers": 10, "jobs": 10},
        "crash/IllegalStateException",
    ),
    "late-duplicate": Bug(
        "late-duplicate",
        "a speculative extra task finishes late, and is counted for the next stage",
        {"extra": 1, "counts_late": True, "failures": False, "workers": 4, "jobs": 3},
        "crash/IllegalStateException",
    ),
}

TARGET = Target(
    name="spark",
    doc="a small model of Spark's master, workers and scheduler with the bugs that DEMi studied",
    make=make,
    invariants=invariants,
    profile=profile,
    defaults=DEFAULTS,
    allowed={
        "extra": range(100),
        "jobs": range(1, 1000),
        "tasks": range(1, 1000),
        "workers": range(1, 100),
    },
    bugs=BUGS,
)
