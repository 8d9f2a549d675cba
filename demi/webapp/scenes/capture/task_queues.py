"""Hook Celery, RQ, Dramatiq, arq, Huey, Django's tasks and management commands.

For each, demi needs to know when a task runs and when a job is enqueued. In a worker, no job reaches its
broker: `effects.enqueue` records it, and runs it only where the tests would run it on the spot.
"""

from __future__ import annotations

import functools
import inspect
import sys
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from types import FunctionType, ModuleType
from typing import Any
from unittest import mock
from uuid import uuid4

from demi.webapp.scenes.capture import tasks
from demi.webapp.scenes.capture.call_sites import is_project_file
from demi.webapp.scenes.capture.effects import Job, enqueue
from demi.webapp.scenes.capture.recorder import Recorder
from demi.webapp.scenes.capture.task_calls import observed, observing
from demi.webapp.scenes.capture.tasks import Task, name_of, needs_arguments, register
from demi.webapp.scenes.capture.tracking import TRACKER
from demi.webapp.scenes.messages import COMMAND

_DELAYS = ("countdown", "eta", "delay", "_defer_by", "_defer_until")
_LATER = "the job starts before the transaction ends although it is delayed"
_OWN_COMMANDS = ("django.", "pytest_django.")
_SKIPPED_OPTIONS = ("stdout", "stderr")


class QueueHooks:
    """Wraps the points at which each supported queue runs a task and enqueues a job."""

    def __init__(self, recorder: Recorder, root: str) -> None:
        self._recorder = recorder
        self._root = root
        self._module_count = 0
        self._wrappers: dict[object, Callable[..., Any]] = {}
        """The observed version of each plain function that is a task. A wrapper is its own."""
        self._celery_tasks: list[Any] = []
        recorder.before_test = self._find_plain_functions
        TRACKER.worker_setups.append(lambda gate: self._watch_replaced_methods())

    def by_module(self) -> dict[str, Callable[[Any], None]]:
        """Return, for each module of a queue, the function that hooks it."""
        return {
            "celery.app.task": self._hook_celery,
            "celery.app.base": _hook_celery_app,
            "dramatiq.actor": self._hook_dramatiq,
            "huey.api": self._hook_huey,
            "rq.job": self._hook_rq_job,
            "rq.queue": _hook_rq_queue,
            "arq.connections": _hook_arq,
            "django.tasks.base": self._hook_django_tasks,
            "django_tasks.base": self._hook_django_tasks,
            "django.core.management": self._hook_commands,
        }

    def _hook_celery(self, module: Any) -> None:
        """Observe the `run` of each task, which calls, `apply` and subclasses all come to."""
        real_bind = module.Task.bind.__func__
        real_send = module.Task.apply_async

        def bind(kind: Any, app: Any) -> object:
            """Bind a task's class to its application, and register it."""
            result = real_bind(kind, app)
            run = inspect.getattr_static(kind, "run")
            if (
                kind.name
                and not kind.name.startswith("celery.")
                and not hasattr(kind, "_demi_task")
            ):
                is_static = isinstance(run, staticmethod)
                function, given = (run.__func__, 0) if is_static else (run, 1)
                task = kind._demi_task = Task(
                    kind.name,
                    lambda *values, **named: app.tasks[kind.name].apply(values, named, throw=True),
                    needs_arguments(function, given),
                    lambda: bool(kind.acks_late),
                )
                wrapper = observed(self._recorder, register(task), function, given)
                kind.run = staticmethod(wrapper) if is_static else wrapper
                self._celery_tasks.append(kind)
            return result

        @functools.wraps(real_send)
        def apply_async(
            task: Any, args: Any = None, kwargs: Any = None, *rest: Any, **options: Any
        ) -> Any:
            """Enqueue a job of Celery."""
            states = sys.modules["celery.states"]
            return enqueue(
                Job(task.name, args or (), kwargs or {}, _condition(options)),
                lambda: real_send(task, args, kwargs, *rest, **options),
                is_inline=task.app.conf.task_always_eager,
                placeholder=lambda: module.EagerResult(str(uuid4()), None, states.PENDING),
            )

        module.Task.bind = classmethod(bind)
        module.Task.apply_async = apply_async
        tasks.LOADERS.append(lambda: sys.modules["celery"].current_app.tasks)

    def _watch_replaced_methods(self) -> None:
        """In a worker, notice the jobs of tasks whose `delay` the test has replaced by a plain function."""

        def watched(name: str, method: str, double: Callable[..., object]) -> object:
            """Return a replacement that reports the job before it calls the test's own."""
            return lambda *values, **named: enqueue(
                job_of_call(name, method, values, named),
                lambda: double(*values, **named),
                is_mocked=True,
            )

        for kind in self._celery_tasks:
            task = kind._app._tasks.get(kind.name)
            for method in ("delay", "apply_async") if task is not None else ():
                double = vars(task).get(method)
                if isinstance(double, FunctionType) and not hasattr(double, "mock"):
                    setattr(task, method, watched(task.name, method, double))

    def _hook_dramatiq(self, module: Any) -> None:
        """Observe the function of each actor, and the messages that it sends."""
        real_init = module.Actor.__init__
        real_send = module.Actor.send_with_options

        def initialize(actor: Any, *arguments: object, **options: object) -> None:
            """Make an actor, and register it."""
            real_init(actor, *arguments, **options)
            actor._demi_task = Task(actor.actor_name, actor.fn, needs_arguments(actor.fn))
            actor.fn = observed(self._recorder, register(actor._demi_task), actor.fn)

        def send(actor: Any, **options: Any) -> object:
            """Enqueue a message of Dramatiq."""
            plain = {name: value for name, value in options.items() if name != "delay"}
            return enqueue(
                job_of_call(actor.actor_name, "send_with_options", (), options),
                lambda: real_send(actor, **options),
                placeholder=lambda: actor.message_with_options(**plain),
            )

        module.Actor.__init__ = initialize
        module.Actor.send_with_options = send

    def _hook_huey(self, module: Any) -> None:
        """Observe the function of each task of Huey, and what it enqueues."""
        real_init = module.TaskWrapper.__init__
        real_enqueue = module.Huey.enqueue

        def initialize(wrapper: Any, huey: Any, function: Any, *rest: Any, **options: Any) -> None:
            """Make a task, and register it."""
            task = register(Task(name_of(function), function, needs_arguments(function)))
            real_init(wrapper, huey, observed(self._recorder, task, function), *rest, **options)
            wrapper._demi_task = wrapper.task_class._demi_task = task

        def send(huey: Any, job: Any) -> object:
            """Enqueue a job of Huey."""
            if not hasattr(job, "_demi_task"):  # A group enqueues each of its jobs.
                return real_enqueue(huey, job)
            return enqueue(
                Job(job._demi_task.name, job.args, job.kwargs, _condition({"eta": job.eta})),
                lambda: real_enqueue(huey, job),
                is_inline=huey.immediate,
                placeholder=lambda: module.Result(huey, job),
            )

        module.TaskWrapper.__init__ = initialize
        module.Huey.enqueue = send

    def _hook_rq_job(self, module: Any) -> None:
        """Observe the jobs of RQ that a test lets a queue or a worker execute."""
        real = module.Job._execute

        def execute(job: Any) -> object:
            """Execute a job."""
            if not isinstance(job.func, FunctionType):
                return real(job)
            with observing(self._recorder, _plain_task(job.func), job.args, job.kwargs):
                return real(job)

        module.Job._execute = execute

    def _hook_django_tasks(self, module: Any) -> None:
        """Observe the function of each of Django's tasks, and what it enqueues."""
        real_init = module.Task.__post_init__
        real_enqueue = module.Task.enqueue
        real_async = module.Task.aenqueue

        def initialize(task: Any) -> None:
            """Check a task, and register it."""
            real_init(task)
            if task.func not in self._wrappers:
                entry = register(Task(name_of(task.func), task.func, needs_arguments(task.func)))
                wrapper = observed(self._recorder, entry, task.func)
                self._wrappers[wrapper] = wrapper
                object.__setattr__(task, "func", wrapper)

        def send(task: Any, *arguments: object, **options: object) -> object:
            """Enqueue a job, unless its backend is the database, where that is part of the transaction."""
            backend = task.get_backend()
            waits = getattr(backend, "_get_enqueue_on_commit_for_task", lambda task: False)(task)
            if waits or "database" in type(backend).__name__.lower():
                return real_enqueue(task, *arguments, **options)
            condition = "the backend of production does not keep its jobs in the same database"
            return enqueue(
                Job(name_of(task.func), arguments, options, condition),
                lambda: real_enqueue(task, *arguments, **options),
                is_inline="immediate" in type(backend).__name__.lower(),
                placeholder=lambda: mock.NonCallableMock(id=str(uuid4())),
            )

        async def send_async(task: Any, *arguments: object, **options: object) -> object:
            """Enqueue a job from a coroutine."""
            if TRACKER.gate is None:
                return await real_async(task, *arguments, **options)
            return await sys.modules["asgiref.sync"].sync_to_async(send)(
                task, *arguments, **options
            )

        module.Task.__post_init__ = initialize
        module.Task.enqueue = send
        module.Task.aenqueue = send_async

    def _hook_commands(self, module: Any) -> None:
        """Observe the project's own management commands."""
        real = module.call_command

        @functools.wraps(real)
        def call_command(command: Any, *arguments: object, **options: object) -> object:
            """Call a management command."""
            __tracebackhide__ = True
            if not self._recorder.is_listening:
                return real(command, *arguments, **options)
            path = type(command).__module__
            name = command if isinstance(command, str) else path.rpartition(".")[2]
            if str(module.get_commands().get(name, "django.")).startswith(_OWN_COMMANDS):
                return real(command, *arguments, **options)
            kept = {key: value for key, value in options.items() if key not in _SKIPPED_OPTIONS}
            task = Task(
                name, functools.partial(real, name), bool(arguments or kept), method=COMMAND
            )
            with observing(self._recorder, register(task), arguments, kept):
                return real(command, *arguments, **options)

        def load() -> None:
            """Register the commands that the test has not called before the scene."""
            for name in module.get_commands():
                task = Task(name, functools.partial(real, name), method=COMMAND)
                tasks.TASKS.setdefault(task.operation, task)

        module.call_command = call_command
        tasks.LOADERS.append(load)

    def _find_plain_functions(self) -> None:
        """Observe the tasks of arq and RQ, which are plain functions, under every name in the project."""
        if len(sys.modules) == self._module_count or not {"arq", "rq"} & sys.modules.keys():
            return
        self._module_count = len(sys.modules)
        modules = [
            vars(module)
            for module in list(sys.modules.values())
            if type(module) is ModuleType
            and is_project_file(vars(module).get("__file__") or "<>", self._root)
        ]
        for value in [value for names in modules for value in names.values()]:
            if type(value) is FunctionType and "delay" in vars(value):  # RQ's decorator adds that.
                self._observe_function(value, _plain_task(value), 0)
            elif type(value) is type and value.__name__.endswith("WorkerSettings"):
                for entry in (
                    *getattr(value, "functions", ()),
                    *(getattr(value, "cron_jobs", None) or ()),
                ):
                    self._observe_arq_function(entry)
        for names in modules:
            for name, value in list(names.items()):
                if type(value) is FunctionType and value in self._wrappers:
                    names[name] = self._wrappers[value]

    def _observe_function(self, function: Any, task: Task, given: int) -> None:
        """Make the wrapper of a plain function, unless it has one."""
        if function not in self._wrappers:
            wrapper = observed(self._recorder, task, function, given)
            self._wrappers[function] = self._wrappers[wrapper] = wrapper

    def _observe_arq_function(self, entry: Any) -> None:
        """Observe one of the functions of an arq worker, which gets the context of its latest call."""
        function = getattr(entry, "coroutine", entry)
        if not inspect.iscoroutinefunction(function) or function in self._wrappers:
            return
        contexts: list[object] = [{}]
        task = Task(
            getattr(entry, "name", function.__qualname__),
            lambda *values, **named: function(contexts[0], *values, **named),
            needs_arguments(function, 1),
        )
        inner = observed(self._recorder, register(task), function, 1)

        @functools.wraps(function)
        async def call(*values: object, **named: object) -> object:
            """Remember the context, and await the task."""
            contexts[:] = values[:1] or [named.pop("ctx", {})]
            return await inner(contexts[0], *values[1:], **named)

        self._wrappers[function] = self._wrappers[call] = call


def _plain_task(function: Any) -> Task:
    """Register a plain function as a task."""
    return register(Task(name_of(function), function, needs_arguments(function)))


def _condition(options: Mapping[str, object]) -> str:
    """Return under which condition a job with these options can start at once."""
    return _LATER if any(options.get(name) for name in _DELAYS) else ""


def job_of_call(name: str, method: str, values: Sequence[Any], named: Mapping[str, Any]) -> Job:
    """Return the job that a call of a task's method enqueues."""
    if method in ("apply_async", "send_with_options", "schedule"):
        given = dict(zip(("args", "kwargs"), values, strict=False)) | dict(named)
        return Job(name, given.get("args") or (), given.get("kwargs") or {}, _condition(given))
    return Job(name, values, named)


def _hook_celery_app(module: Any) -> None:
    """Notice the jobs that are sent by name."""
    real = module.Celery.send_task

    @functools.wraps(real)
    def send_task(
        app: Any, name: str, args: Any = None, kwargs: Any = None, *rest: Any, **options: Any
    ) -> Any:
        """Enqueue a job of Celery."""
        if TRACKER.gate is None:
            return real(app, name, args, kwargs, *rest, **options)
        return enqueue(
            Job(name, args or (), kwargs or {}, _condition(options)),
            lambda: None,
            placeholder=lambda: app.AsyncResult(str(uuid4())),
        )

    module.Celery.send_task = send_task


def _hook_rq_queue(module: Any) -> None:
    """Notice the jobs of RQ."""
    real = module.Queue.enqueue_job

    @functools.wraps(real)
    def enqueue_job(queue: Any, job: Any, *arguments: object, **options: object) -> object:
        """Enqueue a job of RQ."""
        with suppress(Exception):  # Its function may exist only where the workers run.
            if TRACKER.gate is not None:
                _plain_task(job.func)
        return enqueue(
            Job(job.func_name or "", job.args, job.kwargs),
            lambda: real(queue, job, *arguments, **options),
            is_inline=not queue.is_async,
            placeholder=lambda: job,
        )

    module.Queue.enqueue_job = enqueue_job


def _hook_arq(module: Any) -> None:
    """Notice the jobs of arq."""
    real = module.ArqRedis.enqueue_job

    @functools.wraps(real)
    async def enqueue_job(pool: Any, function: str, *arguments: object, **options: Any) -> object:
        """Enqueue a job of arq."""
        own = {name: value for name, value in options.items() if name[0] != "_"}
        result = enqueue(
            Job(function, arguments, own, _condition(options), str(options.get("_job_id") or "")),
            lambda: real(pool, function, *arguments, **options),
            placeholder=lambda: module.Job(options.get("_job_id") or uuid4().hex, pool),
        )
        return await result if inspect.isawaitable(result) else result

    module.ArqRedis.enqueue_job = enqueue_job
