"""Take a scene before each request of a test, and offer the scheduler those that are worth racing."""

from __future__ import annotations

import contextvars
import os
import signal
import sys
from collections import Counter, defaultdict
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from functools import partial
from itertools import chain

from demi.databases.model import SceneError, Snapshot
from demi.webapp.scenes.bodies import fields_of
from demi.webapp.scenes.capture.changes import Changes
from demi.webapp.scenes.capture.django_hooks import log_in
from demi.webapp.scenes.capture.fork import SceneFork
from demi.webapp.scenes.capture.signers import sign_again
from demi.webapp.scenes.capture.tasks import run_task
from demi.webapp.scenes.capture.tracking import TRACKER, Source, is_local
from demi.webapp.scenes.capture.worker import Sender
from demi.webapp.scenes.messages import (
    CLIENTS,
    FAULTS,
    FUNCTION,
    LOGIN,
    SIGN,
    SKIPPED,
    TASKS,
    Channel,
    Observation,
    RaceOptions,
    Request,
    SceneOffer,
    SceneReport,
    Skip,
)

SCENES_PER_OPERATION = 3
"""An operation is raced again if it writes other tables, or writes them in another way."""
BODIES_PER_OPERATION = 3
"""So many sets of fields of an update are raced against each other."""
FRUITLESS_READS = 4
FRUITLESS_WRITES = 25
"""After so many scenes that brought nothing new, an operation gets no more until it does something new."""
MAX_NEIGHBOURS = 50
SAFE_METHODS = ("GET", "HEAD", "OPTIONS")


@dataclass
class _Scene:
    """The state before one request of a test: the fork of the process and snapshots of its databases."""

    observed: Observation
    fork: SceneFork
    snapshots: list[Snapshot] = field(default_factory=list)
    problem: str = ""
    """Why a database could not be read."""
    imported: list[str] = field(default_factory=list)
    is_other_body: bool = False


class Recorder:
    """The part of `pytest --demi-races` that lives in the test process."""

    def __init__(self, options: RaceOptions) -> None:
        self._options = options
        self.scheduler: Channel | None = None
        """The channel to the process that races the scenes."""
        self.wanted: list[tuple[str, int]] | None = None
        """For a replay, the test and the request number of each scene to take."""
        self.report = SceneReport(skip_pattern=options.skip)
        self._test = ""
        self._observations: list[Observation] = []
        self._scenes: list[_Scene] = []
        self._shapes: defaultdict[str, set[frozenset[tuple[str, str]]]] = defaultdict(set)
        self._failed_once: set[str] = set()
        self._raced: set[str] = set()
        self._unraced: defaultdict[str, dict[object, list[str]]] = defaultdict(dict)
        """For each operation, why some of its ways of writing have not been raced."""
        self._fruitless: Counter[str] = Counter()
        self._bodies: defaultdict[str, set[frozenset[str]]] = defaultdict(set)
        self._latest_client: Sender | None = None
        """Sends HTTP requests in the scene of a task, which has no client of its own."""
        self.before_test: Callable[[], None] = lambda: None
        self.changes: Changes | None = None
        """If given, only the requests that these can affect are raced."""
        self._test_file = ""
        self._has_given_up = False

    @property
    def is_listening(self) -> bool:
        """Whether a test is running and no other request is being observed."""
        is_free = TRACKER.observation is None and not TRACKER.is_paused
        return bool(self._test) and is_free and not self._has_given_up

    def give_up(self, reason: str) -> None:
        """Report an error, and race no further request, while the tests go on."""
        self._has_given_up = True
        self.report.errors.add(reason)

    def begin_test(self, test: str, file: str) -> None:
        """Begin to observe the requests of a test, which is defined in `file`."""
        self._test = test
        self._observations = []
        self._test_file = os.path.relpath(file or ".", self._options.root)
        self.report.tests += 1
        self.before_test()

    def end_test(self, has_passed: bool) -> None:
        """Race the scenes of a test that has passed. Call this before its teardown removes their files."""
        scenes = self._scenes
        self._scenes = []
        self._test = ""
        try:
            while scenes and (has_passed or self.wanted is not None):
                self._offer(scenes.pop(0))
        finally:
            for scene in scenes:
                self._forget(scene)
                self._skip(scene.observed, "the test did not pass")
                scene.fork.close()

    def _forget(self, scene: _Scene) -> None:
        """Let a later request that behaves like that of a scene get a scene again."""
        operation = scene.observed.request.operation
        self._bodies[operation].discard(_updated_fields(scene.observed))
        if not scene.is_other_body:
            self._shapes[operation].discard(_shape(scene.observed))

    def _wants_scene(self, request: Request) -> bool:
        """Return whether to fork before this request, given how its operation has behaved so far."""
        if self.wanted is not None:
            return (self._test, len(self._observations) + 1) in self.wanted
        if request.is_task and TASKS in self._options.without:
            return False
        shapes = self._shapes[request.operation]
        patience = (
            FRUITLESS_READS if request.method in SAFE_METHODS and not shapes else FRUITLESS_WRITES
        )
        has_room = (
            len(shapes) < SCENES_PER_OPERATION and self._fruitless[request.operation] < patience
        )
        return has_room or request.method == FUNCTION

    def _take_snapshot(self, scene: _Scene | None, source: Source) -> None:
        """Read a database when the request first uses it: until then, the request has not changed it."""
        if scene is None:
            return
        address = source.address
        TRACKER.is_paused = True
        try:
            if not is_local(address) and address.host not in self._options.allowed_hosts:
                raise SceneError(
                    f"{address.engine} at {address.host} is not local; if demi may create a"
                    f" database there, pass {self._options.prefix}host={address.host}"
                )
            scene.snapshots.append(source.snapshot())
        except SceneError as error:
            scene.problem = error.reason
        except Exception as error:  # The test must go on as it would without demi.
            scene.problem = f"{address.engine} cannot be read: {error!r}"[:240]
        finally:
            TRACKER.is_paused = False

    @contextmanager
    def observing(
        self, request: Request, send: Sender | None, problem: str = ""
    ) -> Iterator[Observation]:
        """Return a context that observes the test's own request. The caller sets the observation's status.

        Args:
            request: The request.
            send: Sends it again in a worker. A task needs no such function.
            problem: Why it cannot be raced, if that is known already.
        """
        observed = Observation(self._test, len(self._observations) + 1, request)
        if not self.is_listening:  # Another request has begun since the caller asked.
            yield observed
            return
        scene = None
        if request.is_http:
            self._latest_client = send
        if not problem and not request.matches(self._options.skip) and self._wants_scene(request):
            sender = partial(_send, send or self._latest_client, contextvars.copy_context())
            try:
                scene = _Scene(observed, SceneFork(sender, self._options.root))
            except OSError as error:  # The test must go on as it would without demi.
                problem = f"the test process cannot be forked: {error.strerror}"
        self._observations.append(observed)
        if self.changes is not None:
            TRACKER.files = set()
            self.changes.begin_request()
        TRACKER.on_first_use = partial(self._take_snapshot, scene)
        module_count = len(sys.modules)
        TRACKER.observation = observed
        try:
            yield observed
        finally:
            TRACKER.observation = None
            if request.matches(self._options.skip):  # Only now is its operation's name final.
                self.report.skip_matches += 1
                problem = SKIPPED
            if problem:
                self._refuse(observed, problem)
                if scene is not None:
                    scene.fork.close()
            elif self._should_keep(observed, scene) and scene is not None:
                scene.imported = list(sys.modules)[module_count:]
                self._scenes.append(scene)
            elif scene is not None:
                scene.fork.close()

    def _refuse(self, observed: Observation, problem: str) -> None:
        """List a request that cannot be sent again, and keep it from being a partner."""
        self.report.requests += 1
        self.report.database_requests += bool(observed.databases)
        if observed.is_successful_write:
            self.report.writing.add(observed.request.operation)
        if observed.has_effects or (observed.request.is_http and problem != SKIPPED):
            self._skip(observed, problem)
        observed.status = 0

    def _is_unchanged(self) -> bool:
        """Return whether the finished request is known to be as it was before the changes."""
        if self.changes is None:
            return False
        is_affected = self.changes.affects_request({self._test_file, *(TRACKER.files or ())})
        self.report.why_all_changed = self.changes.why_all
        return not is_affected

    def _should_keep(self, observed: Observation, scene: _Scene | None) -> bool:
        """Count a finished request, and return whether to race it, which is usually so if it made a new
        kind of successful write.
        """
        operation = observed.request.operation
        report = self.report
        report.requests += 1
        report.database_requests += bool(observed.databases)
        if self.wanted is not None:
            return True
        shapes = self._shapes[operation]
        shape = _shape(observed)
        is_explicit = observed.request.method == FUNCTION
        without = self._options.without
        is_wanted = observed.is_successful_write or (observed.has_effects and FAULTS not in without)
        is_wanted |= observed.is_refused_write
        if observed.request.is_task and TASKS in without:
            return False
        if is_wanted and self._is_unchanged():
            report.unchanged.add(operation)
            is_wanted = False
        elif observed.is_successful_write:
            report.writing.add(operation)
        bodies = self._bodies[operation]
        fields = _updated_fields(observed)
        is_known = shape in shapes and not is_explicit
        is_other_body = bool(fields) and fields not in bodies and CLIENTS not in without
        if not is_wanted or (is_known and not is_other_body):
            self._fruitless[operation] += 1
            return False
        if len(shapes) >= SCENES_PER_OPERATION and not is_explicit:
            reason = f"only its first {SCENES_PER_OPERATION} ways of writing were raced"
            self._skip(observed, "" if is_known else reason, is_partial=True)
            return False
        if is_known and len(bodies) >= BODIES_PER_OPERATION:
            self._fruitless[operation] += 1
            reason = (
                f"only {BODIES_PER_OPERATION} of its sets of fields were raced against each other"
            )
            self._skip(observed, reason, is_partial=True)
            return False
        self._fruitless[operation] = 0
        if scene is None:
            reason = "it wrote in a new way when no scene had been taken, and never again"
            self._skip(observed, reason)
            return False
        if scene.problem:
            self._skip(observed, scene.problem)
            return False
        shapes.add(shape)
        bodies.update([fields] if fields else ())
        scene.is_other_body = is_known
        return True

    def _skip(self, observed: Observation, reason: str, is_partial: bool = False) -> None:
        """Record in the report that a request was not raced, if there is a reason."""
        if reason:
            self.report.skips.add(Skip(reason, observed.request.operation, is_partial))

    def _offer(self, scene: _Scene) -> None:
        """Send a captured request with its process fork and database snapshots to the scheduler, and wait
        until it has been raced.
        """
        observed = scene.observed
        nearest = sorted(self._observations, key=lambda other: abs(other.number - observed.number))
        offer = SceneOffer(
            observed,
            [] if scene.problem else scene.snapshots,
            sorted(nearest[1 : MAX_NEIGHBOURS + 1], key=lambda other: other.number),
            scene.imported,
            scene.is_other_body,
            scene.problem,
        )
        report = None
        assert self.scheduler is not None
        alarm = signal.setitimer(
            signal.ITIMER_REAL, 0
        )  # Racing does not count toward a test's timeout.
        try:
            self.scheduler.send(offer, [scene.fork.channel.fileno()])
            report = self.scheduler.receive()
        except OSError:
            pass
        finally:
            scene.fork.close(was_used=report is not None)
            signal.setitimer(signal.ITIMER_REAL, *alarm)
        if isinstance(report, SceneReport):
            self.report.add(report)
            operation = observed.request.operation
            is_done = report.raced or report.faulted or report.elsewhere or scene.is_other_body
            self._list_other_ways(observed, [] if is_done else sorted(report.skips))
            if not is_done and operation not in self._failed_once:  # Another test may do better.
                self._failed_once.add(operation)
                self._forget(scene)
        else:
            reason = "demi's scheduling process has ended"
            self.report.skips.add(Skip(reason, observed.request.operation, True, is_failure=True))

    def _list_other_ways(self, observed: Observation, skips: Sequence[Skip]) -> None:
        """Keep a scene that was raced from hiding that another one of its operation was skipped."""
        operation = observed.request.operation
        unraced = self._unraced[observed.request.operation]
        unraced[_shape(observed)] = [skip.reason for skip in skips if not skip.is_partial]
        self._raced.update(() if skips else [operation])
        for reason in chain(*unraced.values()) if operation in self._raced else ():
            self._skip(observed, f"one of its ways of writing was not raced: {reason}", True)


def _shape(observed: Observation) -> frozenset[tuple[str, str]]:
    """Return what a request writes and sends, by which the scenes of its operation are told apart."""
    refusal = [("refused", "")] if observed.is_refused_write else []
    return frozenset([*observed.writes, *(("send", name) for name in observed.sends), *refusal])


def _updated_fields(observed: Observation) -> frozenset[str]:
    """Return the fields of a request that only updates rows. Two such requests may undo each other."""
    is_update = observed.request.is_http and {verb for verb, _ in observed.writes} == {"UPDATE"}
    return frozenset(_field_paths(fields_of(observed.request), 3) if is_update else ())


def _field_paths(data: object, depth: int) -> Iterator[str]:
    """Yield the names in nested dictionaries, down to some depth."""
    for name, value in data.items() if isinstance(data, dict) and depth else ():
        yield name
        yield from (f"{name}.{inner}" for inner in _field_paths(value, depth - 1))


def _send(own: Sender | None, context: contextvars.Context, request: Request) -> object:
    """In a worker, send a request of any kind. `own` sends those of the scene's client or functions."""
    if request.is_task:
        return run_task(request, context)
    if request.method == LOGIN:
        return log_in(request.path, request.header("cookie"))
    if request.method == SIGN:
        return sign_again(request)
    assert own is not None, "a request is a partner only after it was sent"
    return own(request)
