"""Choose the search driver of a target."""

from __future__ import annotations

from demi.core.identity import TESTS_PREFIX
from demi.core.target import EPISODES, Target
from demi.core.world import SupportsSharedClock, supports
from demi.engine.loading.loader import COMMAND_RACES_TARGET, RACES_TARGET
from demi.fuzzer.driver import DefaultDriver, SearchDriver
from demi.scheduler.execute import Subject


def driver_for(target: Target) -> SearchDriver:
    """Return the `SearchDriver` that runs a target's search: the default one, or one specialized for web
    applications or for racing a test suite's requests.

    Outside `webapp`, this is the only reader of `Target.started` and `Target.scope`.
    """
    if target.name == RACES_TARGET:
        from demi.webapp.scenes.driver import SceneDriver

        return SceneDriver()
    if target.name == COMMAND_RACES_TARGET:
        from demi.webapp.wire.replay import CommandDriver

        return CommandDriver()
    if target.name.startswith(TESTS_PREFIX):
        from demi.flaky.driver import SuiteDriver

        return SuiteDriver()
    if target.started is None and target.scope is None:
        return DefaultDriver()
    from demi.webapp.drivers import InProcessDriver, MultiprocessDriver

    if target.started is None and target.scope is not None:
        return InProcessDriver(target.scope)
    return MultiprocessDriver(target.scope)


def is_cluster(subject: Subject) -> bool:
    """Return whether a target is searched with fault plans."""
    # The strategy comes first, since some worlds refuse to be asked for their clock before a run.
    has_episodes = subject.target.profile(subject.config).strategy == EPISODES
    return has_episodes and supports(subject.world, SupportsSharedClock)
