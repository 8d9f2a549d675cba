"""The user's project: its configuration, and the targets that names and traces refer to.

Every front end turns what the user wrote into a target and a `Subject` here, so a name means the
same on the command line, in `demi.fuzz` and in pytest. Mistakes are reported before anything runs.
"""

from __future__ import annotations

import json
import os
import traceback
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Any

from demi.core.errors import (
    DemiError,
    EnvironmentFailure,
    NewerRulesError,
    TargetError,
    TargetRequiredError,
    UsageError,
    reports_full_disk,
    suggest_keyword,
)
from demi.core.secrets import MASK, is_masked
from demi.core.target import Bug, Target, as_target, configure, configure_recorded, find, names
from demi.engine.loading.applications import loading_recorded
from demi.engine.loading.loader import (
    COMMAND_RACES_TARGET,
    RACES_TARGET,
    LoadedTarget,
    declare_secrets_of,
    known_targets,
    load_recorded,
    load_target,
)
from demi.engine.loading.settings import Configuration, Settings, read_configuration
from demi.interpose.python.process_setup import require

if TYPE_CHECKING:
    from demi.scheduler.execute import Subject
    from demi.trace.model import RunHeader, Trace


class Project:
    """Resolves target names and settings for the project in the current directory.

    Args:
        profile: The name of a `[tool.demi.profiles]` table to apply, or "".
        ensure_hash_seed: Called with the `PYTHONHASHSEED` that a target needs. The default raises
            UsageError if this process has another one; the command line restarts itself instead.
        configuration: Used instead of the nearest pyproject.toml.
    """

    def __init__(
        self,
        profile: str = "",
        ensure_hash_seed: Callable[[str], None] = require,
        configuration: Configuration | None = None,
    ) -> None:
        """Use the named settings `profile` of `configuration`, which by default is read from
        pyproject.toml. `ensure_hash_seed` is called with the PYTHONHASHSEED that a target or trace needs.
        """
        self.profile = profile
        self._ensure_hash_seed = ensure_hash_seed
        self._configuration = configuration

    @property
    def configuration(self) -> Configuration:
        """The `[tool.demi]` table of the nearest pyproject.toml, which is read on first use."""
        if self._configuration is None:
            self._configuration = read_configuration(Path.cwd())
        return self._configuration

    def settings(self, target: str = "", given: Mapping[str, object] | None = None) -> Settings:
        """Return the settings for a target. Values in `given` win, unless they are None."""
        return self.configuration.settings(target, given or {}, self.profile)

    def store_folder(self) -> Path | None:
        """Return the directory of the findings database, or None if the store is switched off."""
        return self.configuration.store_folder(self.settings())

    def load(self, target: object, spec: str = "") -> LoadedTarget:
        """Load a target that is given by name, by path, or as an object. Raise TargetError.

        Args:
            target: A name in any form that the command line accepts, a `Target`, or its builder.
            spec: The name by which a command can find a target that is given as an object.
        """
        if isinstance(target, str | Path):
            loaded = load_target(str(target), self.configuration)
        elif (built := as_target(target)) is not None:
            loaded = LoadedTarget(built, spec or built.name, spec)
            declare_secrets_of(loaded)
        else:
            raise TargetError(
                f"an object of type {type(target).__name__} is not a target",
                remedy="pass a name, a demi.Target, or what demi.actors, demi.services or"
                " demi.programs returned",
            )
        self._ensure_hash_seed(loaded.target.hash_seed)
        return loaded

    def configure(
        self, loaded: LoadedTarget, bug: str, chosen: Mapping[str, object]
    ) -> dict[str, object]:
        """Return a target's configuration. Its defaults are overridden by pyproject.toml, then by the
        settings of `bug`, and finally by the user's `chosen` values.
        """
        for name, value in chosen.items():
            if is_masked(name, value):
                raise UsageError(
                    f"--{name} contains {MASK}, which stands for a secret in demi's output",
                    remedy=f"replace {MASK} with the real value",
                )
        configured = self.configuration.sets.get(loaded.spec, {})
        known_bug = find_bug(loaded.target, bug)
        if known_bug is not None:  # the file must not undo a bug that was asked for explicitly
            configured = {
                key: value for key, value in configured.items() if key not in known_bug.config
            }
        return configure(loaded.target, bug, {**configured, **chosen})

    def load_recorded(self, header: RunHeader, spec: str = "") -> LoadedTarget:
        """Load the target of a trace, with the invariants and machine that it was recorded with.

        The name in a trace is data and is never imported. Without `spec` it is looked up among
        the installed and configured targets, and then among those that this project has searched.
        """
        from demi.engine.loading.references import stored_target
        from demi.scheduler.execute import as_recorded

        if not spec and header.target in known_targets(self.configuration):
            # A user may well call a target `etcd`, which is also the name of an installed one.
            spec = stored_target(self.store_folder(), header, needs_seed=True)
        with loading_recorded(header):
            try:
                loaded = load_recorded(header.target, spec, self.configuration)
            except TargetRequiredError:
                stored = stored_target(self.store_folder(), header)
                if not stored:
                    raise
                loaded = load_target(stored, self.configuration)
        loaded = replace(loaded, target=as_recorded(loaded.target, header))
        self._ensure_hash_seed(loaded.target.hash_seed)
        return loaded


def find_bug(target: Target, name: str) -> Bug | None:
    """Return the known bug with this name, which may lack the prefix `TARGET-`."""
    return target.bugs.get(name) or target.bugs.get(f"{target.name}-{name}")


def make_subject(target: Target, config: dict[str, object]) -> Subject:
    """Build a target's world. Raise TargetError if the target's own code fails."""
    from demi.scheduler.execute import Subject

    try:
        return Subject(target, config)
    except DemiError:
        raise
    except Exception as error:
        if isinstance(error, OSError) and reports_full_disk(str(error)):
            raise EnvironmentFailure.from_os_error("prepare a run", error) from error
        frame = traceback.extract_tb(error.__traceback__)[-1]
        raise TargetError(
            f"{target.name} cannot be built: {type(error).__name__}: {error}"[:300],
            where=f"{os.path.basename(frame.filename)}:{frame.lineno}",
            remedy=suggest_keyword(error) or "correct the target's code, or its settings",
        ) from error


def make_recorded_subject(
    target: Target,
    trace: Trace,
    chosen: Mapping[str, object],
    location: str = "",
    *,
    is_lenient: bool = False,
) -> Subject:
    """Build the world of a trace. Raise TargetError if the trace does not fit the target.

    Args:
        target: The target, from `Project.load_recorded`.
        trace: The recorded run.
        chosen: Settings that replace the recorded ones.
        location: The trace's path, for error messages.
        is_lenient: The target may list the nodes in another order, which changes their addresses.
    """

    from demi.scheduler.older_rules import has_older_rules, make_unfollowed_error

    try:
        config = configure_recorded(target, trace.header.config, chosen)
    except NewerRulesError as error:
        raise NewerRulesError(error.what, where=location, remedy=error.remedy) from None
    except TargetError as error:
        remedy = f"the trace does not fit this target; {error.remedy}"
        raise TargetError(error.what, where=location, remedy=remedy) from None
    subject = make_subject(target, config)
    nodes = tuple(subject.world.names)
    has_same_nodes = {*nodes} == {*trace.header.nodes}
    is_older = has_older_rules(trace.header, target, subject.world)
    # Today's rules may add a node of demi's own, such as the stub of an outside service.
    has_gained_nodes = is_older and bool(target.rules) and {*nodes} > {*trace.header.nodes}
    if not (has_gained_nodes or (has_same_nodes if is_lenient else nodes == trace.header.nodes)):
        subject.world.close()
        what = (
            f"the trace has the nodes {', '.join(trace.header.nodes)},"
            f" but {target.name} has {', '.join(nodes)}"
        )
        if is_older and target.name == trace.header.target and not has_same_nodes:
            raise make_unfollowed_error(trace.header, what, "search again with demi fuzz")
        raise TargetError(
            what,
            where=location,
            remedy="restore their order, or use demi replay --lenient"
            if has_same_nodes
            else "check that it is the same target, in the same version",
        )
    return subject


def load_entry_point(group: str, name: str) -> Callable[..., Any]:
    """Load a part of demi that is registered only as an entry point, such as the cluster engine.

    Raise UsageError if the installed metadata is older than the code, as after `git pull`.
    """
    if name not in names({}, group):
        raise UsageError(
            f"the installation of demi is older than its code: it has no {name!r} in {group}",
            remedy="install demi again, for example with pip install -e .",
        )
    found: Callable[..., Any] = find({}, group, name, "part")
    return found


def parse_sets(target: Target, assignments: Sequence[str]) -> dict[str, object]:
    """Parse `KEY=VALUE` arguments into settings of a target. A list is written as JSON."""
    chosen: dict[str, object] = {}
    for assignment in assignments:
        key, equals, value = assignment.partition("=")
        if not equals:
            raise UsageError(
                f"--set needs KEY=VALUE, not {assignment!r}", remedy="for example --set nodes=5"
            )
        chosen[key] = value
        if isinstance(target.defaults.get(key), list):
            try:
                chosen[key] = json.loads(value)
            except ValueError, RecursionError:
                raise UsageError(
                    f"--set {key} needs a JSON list, not {value!r}",
                    remedy=f"for example {key}='[1, 2]'",
                ) from None
    return chosen


def format_set(name: str, value: object) -> str:
    """Write a setting as `parse_sets` reads it, such as `careful=true`."""
    return f"{name}={value if isinstance(value, str) else json.dumps(value, default=str)}"


def setting_options(bug: str, assignments: Sequence[str]) -> list[str]:
    """Return the command-line options that select a bug and `KEY=VALUE` settings."""
    options = ["--bug", bug] if bug else []
    return [*options, *(word for assignment in assignments for word in ("--set", assignment))]


DEPLOYMENT_SETTINGS = frozenset(
    {"api", "with", "login", "skip", "header", "setup", "worker", "host", "env", "orders", "rules"}
) | {"start_date", "command"}
"""Settings that say how and when to run a program. Their defaults are no fix for a finding."""


def changed_settings(target: Target, config: Mapping[str, Any]) -> tuple[str, list[str]]:
    """Describe how a configuration differs from today's defaults.

    Returns:
        The differing settings as text, and the `--set` options that select today's defaults.
        Both are empty if nothing differs.
    """
    # Their settings name the requests, and have no default.
    if target.name in (RACES_TARGET, COMMAND_RACES_TARGET):
        return "", []
    defaults = {
        name: value
        for name, value in target.defaults.items()
        if config.get(name) != value and name not in DEPLOYMENT_SETTINGS
    }
    recorded = " ".join(format_set(name, config.get(name)) for name in defaults)
    return recorded, setting_options("", [format_set(*item) for item in defaults.items()])


def target_options(loaded: LoadedTarget, trace: Trace) -> list[str]:
    """Return `--target SPEC` for a command on a trace whose header does not identify its target."""
    return [] if loaded.spec == trace.header.target else ["--target", loaded.spec]
