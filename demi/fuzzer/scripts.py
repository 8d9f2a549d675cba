"""Check that the scripts of a target work at all, and end a run when they have.

A script that fails without any fault would fail in every run, and each report would blame whichever fault
that run happened to have. So the first run of the survey, which is undisturbed, decides that beforehand.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence

from demi.core.errors import TargetError
from demi.core.events import Event
from demi.core.invariant import CRASH, SCRIPTS_END, Invariant, Violation
from demi.core.target import Profile
from demi.core.world import Step, World
from demi.fuzzer.traffic import Link
from demi.scheduler.execute import Subject
from demi.scheduler.session import Session
from demi.scheduler.strategies.base import Strategy
from demi.scheduler.strategies.wrappers import Wrapper

SHOWN_LINES = 5
SHOWN_CHARACTERS = 600


def is_built_in(invariant: Invariant) -> bool:
    """Return whether an invariant is the one that scripts end, or only waits for the start."""
    return invariant.name == SCRIPTS_END or not getattr(invariant, "can_be_violated", True)


def check_undisturbed_run(
    session: Session, profile: Profile, violation: Violation | None, links: Collection[Link]
) -> None:
    """Raise TargetError if a script has failed in this run, or if none of `links` leads to one."""
    scripts = profile.scripts
    name = (
        next((node for node in violation.detail.nodes if node in scripts), "") if violation else ""
    )
    if violation is not None and name:
        is_hang = violation.invariant == SCRIPTS_END
        remedy = (
            "if it needs longer, pass within=SECONDS to demi.script"
            if is_hang
            else "run it by hand beside its server, and make it exit with 0 there"
        )
        status = violation.detail.error
        what = "does not end" if is_hang else f"fails ({status})"
        raise TargetError(
            f"the script {name} {what} without any fault or reordering",
            where=_last_lines(session, name),
            remedy=f"{remedy}; if this is the bug, --expect {SCRIPTS_END if is_hang else CRASH} records it",
        )
    has_ended = all(map(session.view.has_finished, scripts))
    has_reached = any(receiver in scripts for _, receiver in links)
    if profile.installed_servers and has_ended and not has_reached:
        raise TargetError(
            f"the script {scripts[0]} ends without ever reaching {' or '.join(profile.installed_servers)}",
            where=_last_lines(session, scripts[0]),
            remedy="let it connect to localhost at the server's usual port, and wait for the response",
        )


def _last_lines(session: Session, name: str) -> str:
    """Quote what a node has printed last."""
    lines = [line.strip() for line in session.view.printed(name)]
    return " / ".join(lines[-SHOWN_LINES:])[-SHOWN_CHARACTERS:] or "no output"


def ends_with_scripts(subject: Subject, profile: Profile) -> bool:
    """Return whether nothing that is checked can happen once the scripts have ended."""
    others = {*subject.world.names} - {*profile.scripts, *profile.installed_servers}
    return bool(profile.scripts) and not others and all(map(is_built_in, subject.invariants))


class ScriptAwaiter(Wrapper):
    """Ends a run when its scripts have ended, instead of letting idle servers tick until the step limit."""

    def __init__(self, inner: Strategy, scripts: Sequence[str]) -> None:
        super().__init__(inner)
        self._scripts = scripts

    def begin(self, world: World, seed: int, boot: Step) -> bool:
        self._nodes = {world.names.index(name) for name in self._scripts}
        return super().begin(world, seed, boot)

    def choose(self, enabled: Sequence[Event], last: Step | None) -> Event | None:
        has_ended = self._nodes.issubset(self._world.observe().finished_nodes())
        return None if has_ended else super().choose(enabled, last)
