"""What a hunt knows of earlier ones and leaves for later ones: findings, failing seeds, a killed hunt's rest.

Remembering is a service to the hunt, never a condition of it, so where the database cannot
be used the command says once that nothing is remembered, and goes on.

A hunt that finds nothing within some seconds writes nothing.  Not here: the database (`demi/store`), and what
a hunt does with what it learns (`hunt.py`).
"""

from __future__ import annotations

import os
import subprocess
import time
from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import replace
from functools import cached_property
from pathlib import Path
from typing import TYPE_CHECKING, Any, TypeVar

from demi.console.session import CommandSession, PreparedHunt
from demi.console.writer import Line, Message
from demi.core.errors import DemiError, UsageError
from demi.core.formatting import plural
from demi.engine.hunt import FindingMatch

if TYPE_CHECKING:
    from demi.fuzzer.results import HuntResult
    from demi.store.database import Purpose, Store
    from demi.trace.model import Trace


from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from demi.store.database import Store
    from demi.store.findings import Finding


GIT_SECONDS = 5.0

NO_STORE = "nothing is remembered, since the setting 'store' is \"none\""

CHOOSING = ("strategy", "depth", "steps")  # of a plan: with the seed, they are the run

Answer = TypeVar("Answer")


def rebase_target_path(spec: str, here: Path, there: Path) -> str:
    """What names a target from another folder: a path changes, a name does not."""
    path, colon, attribute = spec.partition(":")
    if not path.endswith(".py"):
        return spec
    return os.path.relpath(here / path, there) + colon + attribute


def commit() -> str:
    """The commit that is checked out here, with `-dirty` where files differ from it; "" without one."""
    words = ["git", "describe", "--always", "--dirty", "--exclude=*"]
    try:
        done = subprocess.run(
            words, capture_output=True, text=True, timeout=GIT_SECONDS, check=False
        )
    except (OSError, subprocess.SubprocessError):
        return ""
    return done.stdout.strip() if done.returncode == 0 else ""


def now() -> int:
    """Seconds since 1970."""
    return int(time.time())


def finding_message(place: FindingMatch) -> Message:
    """`new  finding 4`, `known  finding 3, seen 4 times; LINK`."""
    one = place.finding
    data = {
        "id": one.id, "new": place.is_new, "seen": one.seen, "known": one.known, "link": one.link,
    }  # fmt: skip
    link = f"; {one.link}" if one.link else ""
    line = Line("known", f"finding {one.id}, seen {plural(one.seen, 'time')}{link}")
    if place.before is None:
        line = Line("new", f"finding {one.id}")
    elif place.back:
        line = Line("back", f"finding {one.id}, which was gone at the last check{link}", "warn")
    return Message("finding", data, (line,))


class HuntStore:
    """Of one command that hunts or explores.  command: `fuzz` or `explore`."""

    def __init__(self, session: CommandSession, job: PreparedHunt, command: str) -> None:
        self._session = session
        self._job = job
        self._command = command
        self._folder = session.configuration.store_folder(job.settings)
        self._campaign = 0
        self._resumed = False

    @cached_property
    def _purpose(self) -> Purpose:
        from demi.store.database import Purpose

        plan = self._job.plan
        runs = {"strategy": plan.strategy, "depth": plan.depth, "steps": plan.steps}
        counted = {"wanted": plan.wanted, "events_min": plan.events_min, "each": plan.each}
        target = self._job.loaded.target
        return Purpose(self._command, target.name, self._job.config, {**runs, **counted})

    def _use(self, action: Callable[[Store], Answer]) -> Answer | None:
        """Do something with the database; where that fails, say so and do nothing more with it."""
        if self._folder is None:
            return None
        try:
            from demi.store.database import open_store

            with open_store(self._folder) as store:
                return action(store)
        except (DemiError, ImportError, ValueError, TypeError, KeyError) as error:
            from demi.console.messages import notice

            why = str(error)
            if not isinstance(error, DemiError | ImportError):
                why = f"{self._folder}: what is in the database cannot be ({error!r}); move it away"
            self._folder = None
            text = f"nothing is remembered: {why}"
            self._session.writer.emit(notice("note", text, "warn"))
            return None

    def _begun(self, store: Store) -> int:
        """The number of this campaign, which is written when there is something to say of it."""
        from demi.scheduler.sources import code_of
        from demi.store.database import begin

        if not self._campaign:
            loaded = self._job.loaded
            code = code_of(loaded.target, loaded.file)
            spec = rebase_target_path(loaded.spec, Path(), store.folder.parent)
            purpose = replace(self._purpose, spec=spec, code=code, place=commit())
            self._campaign = begin(store, purpose, self._job.plan.seed, now())
        return self._campaign

    def sighted(self, minimized: Trace, seed: int | None) -> FindingMatch | None:
        """Compare a minimized run with all findings, and add it.  seed: what repeats the run in a hunt."""
        from demi.store.findings import record, recorded

        choosing = self._job.loaded.target.programs

        def place(store: Store) -> FindingMatch:
            campaign = self._begun(store)
            before = recorded(store, campaign, seed) if self._resumed and seed is not None else None
            return FindingMatch(
                *(before or record(store, minimized, campaign, seed, now(), choosing))
            )

        return self._use(place)

    def failing_seeds(self) -> list[tuple[int, Mapping[str, Any]]]:
        """Seeds that failed in hunts of this target and configuration, with what chose the run."""
        if self._folder is None or not self._folder.is_dir():
            return []
        from demi.store.database import failing_seeds

        def read(store: Store) -> list[tuple[int, Mapping[str, Any]]]:
            found = failing_seeds(store, self._purpose)
            return [(seed, {key: plan[key] for key in CHOOSING}) for seed, plan in found]

        return self._use(read) or []

    def failing_runs(self) -> list[Trace]:
        """The minimized runs of findings of this target and configuration that can be read."""
        if self._folder is None or not self._folder.is_dir():
            return []
        from demi.store.findings import failing_runs
        from demi.trace.codec import load

        found = []
        for path in self._use(lambda store: failing_runs(store, self._purpose)) or []:
            with suppress(DemiError):
                found.append(load(path))
        return found

    def settled(self, state: HuntResult) -> None:
        """The hunt has come so far, and could go on from here."""
        import msgspec

        from demi.fuzzer.checkpoint import to_data
        from demi.store.database import update

        rest = msgspec.json.encode(to_data(state)).decode()
        self._use(lambda store: update(store, self._begun(store), state.runs, "", rest))

    def ended(self, result: HuntResult, verdict: str) -> bool:
        """The hunt is over.  Returns whether it can go on from where it was ended."""
        early = result.interrupted or result.timed_out
        if self._campaign and not early:
            from demi.store.database import update

            self._use(lambda store: update(store, self._campaign, result.runs, verdict))
        return early and self._campaign > 0 and self._folder is not None

    def unfinished(self, seed: int | None) -> tuple[int, HuntResult]:
        """The seed of a hunt like this one that was killed or interrupted, and what it had done.

        Raises UsageError where there is none, or where the code has changed since.
        """
        import msgspec

        from demi.fuzzer.checkpoint import from_data
        from demi.scheduler.sources import code_of
        from demi.store.database import unfinished

        found = None
        if self._folder is not None and self._folder.is_dir():
            found = self._use(lambda store: unfinished(store, self._purpose, seed))
        if found is None:
            raise UsageError(
                "no hunt with this target and these options was killed or interrupted",
                where="--resume",
                remedy="give the options of that hunt, or leave out --resume",
            )
        loaded = self._job.loaded
        if found.code != code_of(loaded.target, loaded.file):
            raise UsageError(
                "the code of the target has changed since that hunt, so its runs say nothing",
                where="--resume",
                remedy="leave out --resume",
            )
        self._campaign, self._resumed = found.campaign, True
        return found.seed, from_data(msgspec.json.decode(found.rest))


def target_option(one: Finding, root: Path, here: Path) -> list[str]:
    """`--target SPEC` in folder `here`, where the name in the trace does not lead there.

    root: the folder around the database.
    """
    spec = one.last.spec
    return [] if spec == one.target else ["--target", rebase_target_path(spec, root, here)]
