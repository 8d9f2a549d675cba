"""The immutable messages of the Spark model."""

from __future__ import annotations

from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class CreateWorker:
    """An input that starts a worker process."""


@dataclass(frozen=True, slots=True)
class RunJob:
    """An input that makes the application run a job."""

    job: int


@dataclass(frozen=True, slots=True)
class SubmitDriver:
    """An input that submits a driver for the master to run on some worker."""


@dataclass(frozen=True, slots=True)
class RegisterWorker:
    """A worker's request to register with the master."""


@dataclass(frozen=True, slots=True)
class RegisteredWorker:
    """The master's confirmation that a worker is registered."""


@dataclass(frozen=True, slots=True)
class RegisterApplication:
    """An application's request to register a job with the master and get executors."""

    job: int


@dataclass(frozen=True, slots=True)
class RegisteredApplication:
    """The master's confirmation that a job is registered under the application id `app`."""

    job: int
    app: str


@dataclass(frozen=True, slots=True)
class LaunchExecutor:
    """The master's command to a worker to start an executor for a job."""

    job: int


@dataclass(frozen=True, slots=True)
class RegisterExecutor:
    """An executor's announcement to the application that it is available."""

    job: int


@dataclass(frozen=True, slots=True)
class LaunchTask:
    """The application's command to an executor to run the task for a stage and partition."""

    job: int
    stage: int
    partition: int


@dataclass(frozen=True, slots=True)
class TaskFinished:
    """An executor's report that it has finished a task and is idle."""

    job: int
    stage: int
    partition: int


@dataclass(frozen=True, slots=True)
class LaunchDriver:
    """The master's command to a worker to run a submitted driver."""

    driver: str


@dataclass(frozen=True, slots=True)
class DriverRunning:
    """A worker's report that it is running a driver."""

    driver: str


@dataclass(frozen=True, slots=True)
class MasterChanged:
    """A recovered master's request for a worker's state."""


@dataclass(frozen=True, slots=True)
class WorkerState:
    """A worker's reply to a recovered master, listing the drivers that it runs."""

    drivers: tuple[str, ...]
