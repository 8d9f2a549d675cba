"""Collect what a request sends to the outside: HTTP calls, mail and jobs. In a worker none of it leaves."""

from __future__ import annotations

import sys
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from typing import Any, ClassVar, NamedTuple

from demi.racing.faults import EffectKind
from demi.webapp.outside.stub import MAIL, Call, Stub, StubRule
from demi.webapp.outside.threads import install
from demi.webapp.scenes.capture.gate import Gate
from demi.webapp.scenes.capture.tasks import TASKS, encode_arguments, load_tasks
from demi.webapp.scenes.capture.tracking import TRACKER
from demi.webapp.scenes.messages import IDEMPOTENCY_KEY, TASK, OutsideEffect


class Job(NamedTuple):
    """What a request enqueues."""

    name: str
    arguments: Sequence[object]
    options: Mapping[str, object]
    condition: str = ""
    """What must hold for it to start at once."""
    key: str = ""
    """The id by which its queue would drop a second one."""


class WorkerStub(Stub):
    """The stub for outgoing requests in one worker.

    Each worker has its own, so the scheduler must recognize an idempotency key that two workers send.
    """

    current: ClassVar[WorkerStub | None] = None
    """That of this process, if it is a worker."""

    def __init__(self, rules: Sequence[StubRule], gate: Gate) -> None:
        super().__init__(rules)
        self._gate = gate
        # Django's test settings collect mail in a list instead of sending it.
        self._outbox = getattr(sys.modules.get("django.core.mail"), "outbox", [])
        self._already_sent = 0
        self.count = 0
        """How many effects the request has had, including the jobs that are not compared."""
        self._frames: list[str] = []
        install(self, self.note_caller)

    def begin_request(self, seed: str) -> None:
        """Forget the effects of the test and of earlier requests."""
        self.begin_again({}, seed)
        self._already_sent = len(self._outbox)
        self.count = 0
        self._frames = []

    def note_caller(self) -> str:
        """Remember the lines that are making a call, since the stub answers on another thread."""
        self._frames = self._gate.caller_frames() or self._frames
        return ""

    def announce(self, kind: EffectKind, name: str, key: str = "", **job: Any) -> bool:
        """Count an effect that is about to happen, and return whether its response is to be lost."""
        self.count += 1
        frames = self._gate.caller_frames() or self._frames
        return self._gate.announce_effect(OutsideEffect(kind, name, frames, key, **job))

    def before_call(self, call: Call) -> bool:
        return self.announce(EffectKind.CALL, call.name, call.key)

    def record(self, call: Call, message: dict[str, Any]) -> None:
        super().record(call, message | ({IDEMPOTENCY_KEY: call.key} if call.key else {}))

    def deliver_mail(self, sender: str, recipients: Sequence[str], data: bytes) -> None:
        self.announce(EffectKind.MAIL, MAIL)
        super().deliver_mail(sender, recipients, data)

    def effects(self) -> dict[str, list[Any]]:
        """Return the outgoing requests, jobs and mail of the current request, by destination."""
        mail = [
            {"to": sorted(map(str, sent.recipients())), "subject": str(sent.subject)}
            for sent in self._outbox[self._already_sent :]
        ]
        return self.messages | ({MAIL: [*self.messages.get(MAIL, ()), *mail]} if mail else {})


def enqueue(
    job: Job,
    send: Callable[[], Any],
    *,
    is_inline: bool = False,
    is_mocked: bool = False,
    placeholder: Callable[[], object] = lambda: None,
) -> Any:
    """Note that a job is enqueued, and return what its queue returns.

    Args:
        job: The job.
        send: Enqueues it as the test would.
        is_inline: The queue is set to run its jobs on the spot.
        is_mocked: `send` calls a mock.
        placeholder: Returns what the application gets for a job that a worker keeps from its broker.
    """
    gate = TRACKER.gate
    stub = WorkerStub.current
    name = f"job {job.name}"
    if gate is None or stub is None:
        TRACKER.note_effect(name)
        return send()
    arguments = b""
    with suppress(ValueError):
        arguments = encode_arguments(job.arguments, job.options)
    if gate.reports_effects:
        load_tasks()
    task = f"{TASK.lower()} {job.name}"
    stub.announce(
        EffectKind.JOB,
        name,
        job.key,
        task=task if task in TASKS and arguments else "",
        arguments=arguments,
        condition=job.condition,
    )
    if is_mocked or (is_inline and not gate.reports_effects):
        return send()
    if task != gate.operation:  # A task that enqueues itself only continues its work.
        message = {"arguments": arguments.decode()} | (
            {IDEMPOTENCY_KEY: job.key} if job.key else {}
        )
        stub.messages.setdefault(name, []).append(message)
    return placeholder()


def hook_mail(module: Any) -> None:
    """Notice the mail that Django's test settings collect."""
    real = module.EmailBackend.send_messages

    def send_messages(backend: object, messages: Sequence[object]) -> object:
        """Announce each mail, and put it into the outbox."""
        if (stub := WorkerStub.current) is not None:
            for _ in messages:
                stub.announce(EffectKind.MAIL, MAIL)
        return real(backend, messages)

    module.EmailBackend.send_messages = send_messages
