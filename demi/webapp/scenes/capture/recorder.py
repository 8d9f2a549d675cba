"""Take a scene before each request of a test, and offer the scheduler those that are worth racing."""

from __future__ import annotations

import signal
import sys
from collections import Counter, defaultdict
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from functools import partial

from demi.databases.model import SceneError, Snapshot
from demi.webapp.scenes.capture.fork import SceneFork
from demi.webapp.scenes.capture.tracking import TRACKER, Source, is_local
from demi.webapp.scenes.capture.worker import Sender
from demi.webapp.scenes.messages import (
    FUNCTION,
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


class Recorder:
    """The part of `pytest --demi-races` that lives in the test process."""

    def __init__(self, options: RaceOptions) -> None:
        self._options = options
        self.scheduler: Channel | None = None
        """The channel to the process that races the scenes."""
        self.wanted: list[tuple[str, int]] | None = None
        """For a replay, the test and the request number of each scene to take."""
        self.report = SceneReport()
        self._test = ""
        self._observations: list[Observation] = []
        self._scenes: list[_Scene] = []
        self._shapes: defaultdict[str, set[frozenset[tuple[str, str]]]] = defaultdict(set)
        self._failed_once: set[str] = set()
        self._fruitless: Counter[str] = Counter()

    @property
    def is_listening(self) -> bool:
        """Whether a test is running and no other request is being observed."""
        return bool(self._test) and TRACKER.observation is None and not TRACKER.is_paused

    def begin_test(self, test: str) -> None:
        """Begin to observe the requests of a test."""
        self._test, self._observations = test, []

    def end_test(self, has_passed: bool) -> None:
        """Race the scenes of a test that has passed. Call this before its teardown removes their files."""
        scenes, self._scenes, self._test = self._scenes, [], ""
        try:
            while scenes and (has_passed or self.wanted is not None):
                self._offer(scenes.pop(0))
        finally:
            for scene in scenes:
                self._shapes[scene.observed.request.operation].discard(_shape(scene.observed))
                self._skip(scene.observed, "the test did not pass")
                scene.fork.close()

    def _wants_scene(self, request: Request) -> bool:
        """Return whether to fork before this request, given how its operation has behaved so far."""
        if self.wanted is not None:
            return (self._test, len(self._observations) + 1) in self.wanted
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
                    f" database there, pass --demi-races-host={address.host}"
                )
            scene.snapshots.append(source.snapshot())
        except SceneError as error:
            scene.problem = error.reason
        except Exception as error:  # The test must go on as it would without demi.
            scene.problem = f"{address.engine} cannot be read: {error!r}"[:240]
        finally:
            TRACKER.is_paused = False

    @contextmanager
    def observing(self, request: Request, send: Sender) -> Iterator[Observation]:
        """Return a context that observes the test's own request. The caller sets the observation's status."""
        observed = Observation(self._test, len(self._observations) + 1, request)
        if not self.is_listening:  # Another request has begun since the caller asked.
            yield observed
            return
        scene = None
        if self._wants_scene(request):
            scene = _Scene(observed, SceneFork(send, self._options.root))
        self._observations.append(observed)
        TRACKER.on_first_use = partial(self._take_snapshot, scene)
        module_count = len(sys.modules)
        TRACKER.observation = observed
        try:
            yield observed
        finally:
            TRACKER.observation = None
            if self._should_keep(observed, scene) and scene is not None:
                scene.imported = list(sys.modules)[module_count:]
                self._scenes.append(scene)
            elif scene is not None:
                scene.fork.close()

    def _should_keep(self, observed: Observation, scene: _Scene | None) -> bool:
        """Count a finished request, and return whether to race it, which is usually so if it made a new
        kind of successful write.
        """
        operation, report = observed.request.operation, self.report
        report.requests += 1
        report.database_requests += bool(observed.databases)
        if self.wanted is not None:
            return True
        shapes, shape = self._shapes[operation], _shape(observed)
        is_explicit = observed.request.method == FUNCTION
        if observed.is_successful_write:
            report.writing.add(operation)
        if not observed.is_successful_write or (shape in shapes and not is_explicit):
            self._fruitless[operation] += 1
            return False
        if len(shapes) >= SCENES_PER_OPERATION and not is_explicit:
            return False
        self._fruitless[operation] = 0
        if scene is None:
            self._skip(observed, "it was seen to write only once, when no scene had been taken")
            return False
        if scene.problem:
            self._skip(observed, scene.problem)
            return False
        shapes.add(shape)
        return True

    def _skip(self, observed: Observation, reason: str) -> None:
        """Record in the report that a request was not raced, and why."""
        self.report.skips.add(Skip(reason, observed.request.operation))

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
            if (
                not report.raced and operation not in self._failed_once
            ):  # Another test may do better.
                self._failed_once.add(operation)
                self._shapes[operation].discard(_shape(observed))
        else:
            reason = "demi's scheduling process has ended"
            self.report.skips.add(Skip(reason, observed.request.operation, True, is_failure=True))


def _shape(observed: Observation) -> frozenset[tuple[str, str]]:
    """Return the verbs and tables of a request's writes, by which its scenes are told apart."""
    return frozenset(observed.writes)
