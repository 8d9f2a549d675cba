"""A worker: starts executors, runs tasks and drivers, tells a recovered master what it has."""

from __future__ import annotations

from demi.interpose.actors.node import Context, Node
from demi.targets.spark.messages import (
    CreateWorker,
    DriverRunning,
    LaunchDriver,
    LaunchExecutor,
    LaunchTask,
    MasterChanged,
    RegisteredWorker,
    RegisterExecutor,
    RegisterWorker,
    TaskFinished,
    WorkerState,
)

MASTER, APPLICATION = "master", "application"


class Worker(Node):
    """A Spark worker. `up` says whether it has registered with the master."""

    def __init__(self) -> None:
        self.up = False
        self.drivers: tuple[str, ...] = ()

    def on_message(self, ctx: Context, sender: str, msg: object) -> None:
        """Register with the master, run an executor, task or driver, or report to a recovered master."""
        if isinstance(msg, CreateWorker):
            ctx.send(MASTER, RegisterWorker())
        elif isinstance(msg, RegisteredWorker):
            self.up = True
        elif isinstance(msg, LaunchExecutor):
            ctx.send(APPLICATION, RegisterExecutor(msg.job))
        elif isinstance(msg, LaunchTask):
            ctx.send(APPLICATION, TaskFinished(msg.job, msg.stage, msg.partition))
        elif isinstance(msg, LaunchDriver):
            self.drivers = (*self.drivers, msg.driver)
            ctx.send(MASTER, DriverRunning(msg.driver))
        elif isinstance(msg, MasterChanged):
            ctx.send(MASTER, WorkerState(self.drivers))
