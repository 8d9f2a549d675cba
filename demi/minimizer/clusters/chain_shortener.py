"""Reduce a chain to a few moves.

Each move depends on all before it, so one in the middle can seldom be left out. The chain is therefore cut
off after the last move that is needed, and parts of it are tried on a healthy cluster: first its last faults
alone, and then short chains. `moves.py` writes the scripts.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import replace
from math import inf
from random import Random

from demi.core.invariant import HANG
from demi.minimizer.clusters.best_run import choose_hang_seconds, profile_of
from demi.minimizer.clusters.groups import groups_of, list_halves
from demi.minimizer.clusters.moves import Moves, estimate_reaction_seconds
from demi.minimizer.clusters.script_trials import ScriptTrials
from demi.minimizer.engine import Questioning
from demi.minimizer.problem import Problem
from demi.scheduler.clusters.orders import Branch, Order, Recover
from demi.scheduler.strategies.long_faults import LONG_SECONDS

LONE_FAULTS = 3
"""So many kinds of faults from the end of a chain are tried alone."""
LEAST_SHORT_CHAINS = 30
SHORT_CHAINS_PER_GROUP = 2
MAX_SHORT_CHAINS = 120
"""So many short chains may pass in a row. It costs more to remove the moves of a long one in place."""
LOAD_SECONDS = 6.0
"""If no short chain fails, the steady clients work for up to so long before further ones. The failure may
need a longer log, as for a snapshot. The number is a guess."""
REMOVAL_ATTEMPTS = 2
"""How often some moves are tried, since the wrong server may win one of their elections."""
LISTABLE_GROUPS = 8
"""So few faults and requests of a chain are left to `operations.py`, whose runs cost half as much."""


class ChainShortener:
    """Proposes the candidates for a chain. Each is made from the best run so far."""

    def __init__(self, problem: Problem, trials: ScriptTrials) -> None:
        self._problem = problem
        self._trials = trials
        self._clients = profile_of(problem).steady_clients
        self._reaction_seconds = estimate_reaction_seconds(trials.injections)
        self._settings = replace(
            trials.settings,
            hold_seconds=self._reaction_seconds,
            hang_seconds=choose_hang_seconds(problem),
        )
        self._random = Random(0)

    def shorten(self) -> Questioning[None]:
        yield from self._find_last_move()
        if (yield from self._try_lone_faults()):
            return
        self._settings = replace(self._settings, needs_cues=True)
        is_short = yield from self._try_short_chains(2 * LISTABLE_GROUPS)
        is_short = is_short or (
            yield from self._try_short_chains(2 * LISTABLE_GROUPS, LOAD_SECONDS)
        )
        yield from self._remove_moves()
        if is_short:
            yield from self._try_short_chains(0)

    def _read_moves(self) -> Moves:
        return Moves(self._trials.injections, self._trials.summary.plan.end)

    def _find_last_move(self) -> Questioning[None]:
        """Bisect for the move that has done the damage. The clients may have noticed it much later."""
        chain = self._read_moves()
        passing = 0
        failing = len(chain.moves)
        # A failure that ends its chain is mostly due to the last moves, so those are tried first.
        step = 2 if chain.was_cut_short else failing
        while failing - passing > 1:
            end = max(failing - step, (passing + failing) // 2)
            kept = chain.select(0, end)
            is_smaller = len(kept) < len(chain.select(0, failing))
            if not is_smaller or (yield from self._try_scripts([chain.write_in_place(kept)])):
                failing = end
                step = 4 * step
            else:
                passing = end

    def _try_lone_faults(self) -> Questioning[bool]:
        """Hold one of the last faults while the steady clients work, which stand in for all requests."""
        if self._clients is None or self._is_listable():
            return False
        seconds = max(*LONG_SECONDS, self._settings.least_fault_seconds)
        chain = self._read_moves()
        faults = chain.list_last_faults()[:LONE_FAULTS]
        scripts = (chain.write_lone_fault(fault, seconds) for fault in faults)
        return (yield from self._trials.try_scripts(scripts))

    def _is_listable(self) -> bool:
        has_few = len(groups_of(self._read_moves().injections)) <= LISTABLE_GROUPS
        return self._clients is not None and has_few

    def _try_short_chains(self, enough: int, load_seconds: float = 0.0) -> Questioning[bool]:
        """Search among short chains of the run's own moves, each with other random timeouts.

        Return whether the run now has few enough faults and requests.
        """
        while True:
            chain = self._read_moves()
            if (groups := len(groups_of(chain.injections))) <= enough or self._is_listable():
                return True
            count = min(MAX_SHORT_CHAINS, LEAST_SHORT_CHAINS + SHORT_CHAINS_PER_GROUP * groups)
            drawn = [chain.draw_short_chain(self._random) for _ in range(count)]
            scripts = (
                chain.write_on_healthy(kept, attempt, load_seconds * self._random.random())
                for attempt, kept in enumerate(drawn)
                if len(kept) < len(chain.injections)
            )
            if not (yield from self._try_scripts(scripts)):
                return False

    def _remove_moves(self) -> Questioning[None]:
        """Leave out halves of the faults and requests, then quarters and so on. The others close up."""
        for _, rest in list_halves(lambda: groups_of(self._read_moves().injections)):
            if self._is_listable():
                return
            chain = self._read_moves()
            names = {one.name for group in rest for one in group}
            kept = [one for one in chain.injections if one.name in names]
            later = (
                chain.write_on_healthy(kept, attempt) for attempt in range(1, REMOVAL_ATTEMPTS)
            )
            yield from self._try_scripts([chain.write_in_place(kept), *later])

    def _try_scripts(self, scripts: Iterable[list[Order]]) -> Questioning[bool]:
        return self._trials.try_scripts(
            scripts, settings=self._settings, ending=self._write_ending()
        )

    def _write_ending(self) -> list[Order]:
        """Return the orders after the last injection of a script.

        Most scripts of a chain pass, and the steady clients then cost more than all the moves. So they work
        only a little longer than they did in the best run, and only a hang is worth the wait for a recovery.
        """
        summary = self._trials.summary
        is_hang = self._problem.first.violation.detail.key.endswith(HANG)
        shown = summary.last_healthy if is_hang else summary.plan.end
        late = max(0.0, shown - self._trials.injections[-1].seconds)
        return [
            Branch(is_last=True),
            Recover(late + self._reaction_seconds, inf if is_hang else 0.0),
        ]
