"""Notice when a system without inputs has finished starting, and begins the work that is to be tested."""

from __future__ import annotations

from collections.abc import Sequence

from demi.core.events import Event
from demi.core.world import Step, diagnostics_of
from demi.fuzzer.goals import NO_CONTACT
from demi.fuzzer.hangs import has_open_obligation
from demi.scheduler.session import Session


class WorkWatch:
    """An observer of a session. The work begins when a program that is meant to end is first reached by
    another node or reaches one, or when an obligation opens.

    An obligation that is open from the start, such as to elect a leader, is about the start itself.
    """

    def __init__(self, session: Session) -> None:
        self._session = session
        self._scripts: set[int] = set()
        self._has_begun = self._was_met = False

    def began(self, boot: Step) -> None:
        """Learn which programs are meant to end."""
        world = self._session.world
        names = diagnostics_of(world).unfinished_programs
        self._scripts = {node for node, name in enumerate(world.names) if name in names}

    def before(self, event: Event, enabled: Sequence[Event]) -> None:
        """Note whether all obligations are met before a step."""
        self._was_met |= not has_open_obligation(self._session)

    def after(self, step: Step) -> None:
        """Note a message of a script that is more than an attempt to connect, or a new obligation."""
        for event in step.sent:
            if not self._scripts.isdisjoint(event[1:3]):
                self._has_begun |= self._session.world.label(event) not in NO_CONTACT
        self._has_begun |= self._was_met and has_open_obligation(self._session)

    def has_begun(self) -> bool:
        """Return whether the work has begun."""
        return self._has_begun
