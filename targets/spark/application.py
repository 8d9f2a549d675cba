"""The application's side: registration with a retry, and the scheduler that gives tasks to executors.

spark-2294 lives here: the scheduler offers an executor a task without preference before one whose data is
on that very node.  A job has two stages: the first reads its partitions anywhere; each task of the second
prefers the node where its partition was read, but for one, which prefers none.

With `extra` tasks, the first stage reads more than it needs and goes on with what is there first
(Venkataraman et al., "The power of choice in data-aware cluster scheduling", OSDI'14); what comes late must
not count.
"""

from __future__ import annotations

from typing import NamedTuple

from demi.interpose.actors.node import Context, Node
from demi.targets.spark.messages import (
    LaunchTask,
    RegisterApplication,
    RegisteredApplication,
    RegisterExecutor,
    RunJob,
    TaskFinished,
)

MASTER = "master"
RETRY_SECONDS = 20.0
PARTITIONS = 2
NODE_LOCAL, NO_PREF = "NODE_LOCAL", "NO_PREF"


class IllegalStateException(Exception):
    """The model's counterpart of Java's IllegalStateException."""


class Decision(NamedTuple):
    """A scheduling decision. `passed_over` means that a task local to that worker was still pending."""

    job: int
    worker: str
    locality: str
    passed_over: bool


class Pending(NamedTuple):
    """A task that waits for an executor. `host` has its data, or is "" if it has no preference."""

    stage: int
    partition: int
    host: str = ""


class Job:
    """The progress of one job: its pending tasks, the number running, and its idle executors."""

    def __init__(self, reads: int) -> None:
        """Start in the first stage, with `reads` pending tasks that have no preferred host."""
        self.pending = [Pending(0, number) for number in range(reads)]
        self.running = 0
        self.idle: list[str] = []
        self.read: dict[int, str] = {}
        self.stage = 0


class Application(Node):
    """A Spark application with its task scheduler.

    Attributes:
        inverts_locality: Enables the bug spark-2294.
        tasks: The number of tasks in a job's first stage, without the `extra` ones.
        counts_late: Whether an extra task that finishes late is counted for the next stage.
    """

    def __init__(
        self,
        inverts_locality: bool,
        tasks: int = PARTITIONS,
        extra: int = 0,
        counts_late: bool = False,
    ) -> None:
        self.inverts_locality = inverts_locality
        self.tasks, self.extra, self.counts_late = tasks, extra, counts_late
        self.jobs: dict[int, Job] = {}
        self.registered: tuple[int, ...] = ()
        self.finished: tuple[int, ...] = ()
        self.decisions: tuple[Decision, ...] = ()

    def on_message(self, ctx: Context, sender: str, msg: object) -> None:
        """Handle a new job, a confirmed registration, a new executor or a finished task."""
        if isinstance(msg, RunJob):
            self.jobs[msg.job] = Job(self.tasks + self.extra)
            self._register(ctx, msg.job)
        elif isinstance(msg, RegisteredApplication):
            if msg.job not in self.registered:
                self.registered = (*self.registered, msg.job)
            ctx.cancel_timer(f"retry-{msg.job}")
        elif isinstance(msg, RegisterExecutor):
            self.jobs[msg.job].idle.append(sender)
            self._offer(ctx, msg.job)
        elif isinstance(msg, TaskFinished):
            self._finished(ctx, sender, msg)

    def on_timer(self, ctx: Context, name: str) -> None:
        """Retry the registration of the job that the timer names."""
        self._register(ctx, int(name.removeprefix("retry-")))

    def _register(self, ctx: Context, job: int) -> None:
        """Register a job with the master, and set a timer to retry."""
        ctx.send(MASTER, RegisterApplication(job))
        ctx.set_timer(f"retry-{job}", RETRY_SECONDS)

    def _finished(self, ctx: Context, worker: str, msg: TaskFinished) -> None:
        """Record a finished task, move to the next stage if this one is done, and schedule more."""
        job = self.jobs[msg.job]
        job.idle.append(worker)
        if msg.stage == job.stage or self.counts_late:
            job.running -= 1
            if job.running < 0:
                raise IllegalStateException(f"more tasks of job {msg.job} end than were started")
        if msg.stage == job.stage == 0:
            job.read[msg.partition] = worker
        enough = self.extra and job.stage == 0 and len(job.read) == self.tasks
        if enough or (not job.pending and not job.running):
            if job.stage == 1:
                self.finished = (*self.finished, msg.job)
                return
            job.stage, job.running = 1, 0
            local = [Pending(1, part, host) for part, host in sorted(job.read.items())]
            job.pending = [*local, Pending(1, self.tasks)]
        self._offer(ctx, msg.job)

    def _offer(self, ctx: Context, number: int) -> None:
        """Assign pending tasks of a job to its idle executors."""
        job = self.jobs[number]
        while job.idle and job.pending:
            worker = job.idle.pop(0)
            task = self._find(job, worker)
            local = [pending for pending in job.pending if pending.host == worker]
            job.pending.remove(task)
            job.running += 1
            passed = bool(local) and task.host != worker
            locality = NODE_LOCAL if task.host == worker else NO_PREF if not task.host else "ANY"
            self.decisions = (*self.decisions, Decision(number, worker, locality, passed))
            ctx.send(worker, LaunchTask(number, task.stage, task.partition))

    def _find(self, job: Job, worker: str) -> Pending:
        """Choose the pending task with the best locality for a worker."""
        local = [task for task in job.pending if task.host == worker]
        free = [task for task in job.pending if not task.host]
        order = [*free, *local] if self.inverts_locality else [*local, *free]
        return [*order, *job.pending][0]
