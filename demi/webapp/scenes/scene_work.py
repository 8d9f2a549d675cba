"""Hold what all checks of one scene share: its pairs of requests, and its report."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass

from demi.core.invariant import Detail
from demi.databases.model import SceneError
from demi.racing.accepted import AcceptedList
from demi.racing.checker import INVARIANT
from demi.trace.model import Trace
from demi.webapp.scenes.messages import RaceOptions, SceneReport, Skip, StaleWorkerError
from demi.webapp.scenes.pair import Pair, PairConfig, build_start_state
from demi.webapp.scenes.partners import Partner
from demi.webapp.scenes.race_log import RaceLog
from demi.webapp.scenes.racing_time import RacingTime
from demi.webapp.scenes.scene import Scene


@dataclass(frozen=True, slots=True)
class SceneWork:
    """A scene, the report that is filled for it, and the settings and findings of the whole search."""

    scene: Scene
    report: SceneReport
    options: RaceOptions
    accepted: AcceptedList
    log: RaceLog
    time: RacingTime

    def is_out_of_time(self) -> bool:
        """Return whether the work that would come next must be left out. If so, report that."""
        operation = self.scene.observed.request.operation
        return self.time.cuts_off(operation, self.report, has_begun=True)

    def checks(self, name: str) -> bool:
        """Return whether to make one of the optional checks, all of which need forks of the test."""
        return name not in self.options.without and self.scene.start_request is None

    def pair(self, partner: Partner, config: PairConfig, like: Pair | None = None) -> Pair:
        """Return the pair of the scene's request and a partner, with the start state of `like` if given."""
        # New workers build the start state, as in a replay, so that it also serves to prove a finding.
        with self.scene.workers.reusing(False):
            start = (
                like.start
                if like
                else build_start_state(self.scene, config.warm_tables, config.repeats)
            )
        return Pair(self.scene, start, partner, config, self.accepted)

    def renew(self, pair: Pair) -> Pair:
        """Return an equal pair that makes its sequential runs anew."""
        fresh = self.pair(pair.partner, pair.config, like=pair)
        fresh.adopt_repetitions(pair)
        return fresh

    def skip(self, reason: str) -> None:
        """Record in the report that the captured request was checked only in part, and why."""
        self.report.skips.add(Skip(reason, self.scene.observed.request.operation, is_partial=True))

    @contextmanager
    def skipping(self, what: str) -> Iterator[None]:
        """Catch a SceneError in the block, and list `what` as skipped, so that the other checks go on."""
        try:
            yield
        except StaleWorkerError:
            raise
        except SceneError as error:
            self.skip(f"{what}, because {error}")

    def keep(
        self, detail: Detail, pair: Pair, record: Callable[[], Trace | None], commands: list[str]
    ) -> None:
        """Add a finding to the report, or list it as unconfirmed. `RaceLog.add` explains the arguments."""
        if not self.log.add(self.report, detail, pair.config.test, record, commands):
            self.skip(f"{INVARIANT}/{detail.key} appeared once and did not repeat")
