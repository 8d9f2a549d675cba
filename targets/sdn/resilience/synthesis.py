"""Decide by SAT whether static tables can deliver all packets whose destination is still connected.

This is counterexample-guided synthesis (Solar-Lezama et al., ASPLOS'06): each looping path adds a
clause that one of its choices must differ, until no path fails or the clauses are unsatisfiable. In
that case, a minimal set of failures is the certificate. This module needs python-sat.

`Groups` allows one ordered port list per ingress port, like OpenFlow's fast-failover groups (1.3.5,
section 5.6.1). `Tables` allows any function of the ingress port and the live links.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from itertools import combinations, count
from typing import Any, Protocol

from demi.core.errors import TargetError
from demi.targets.sdn.resilience.graph import HOST, Graph, bits

CONFLICTS_MAX = 1_000_000
"""The solver's conflict budget per call, about a minute. After that, the answer is unknown."""
CLAUSES_EACH = 64  # failed walks that are learned from before the solver is asked again
SOLVER = "g4"  # Glucose 4: assumptions, cores and budgets


@dataclass(frozen=True, slots=True)
class Choice:
    """A forwarding decision: at `switch`, with ingress link `came` and live links `up`, take link `out`."""

    switch: int
    came: int
    up: int
    out: int


class Rules(Protocol):
    """An encoding of one kind of forwarding table as SAT variables."""

    variables: Iterator[int]

    def choose(self, switch: int, came: int, up: int, true: frozenset[int]) -> int:
        """Return the output link that a switch takes under the assignment `true`."""

    def other(self, choice: Choice) -> list[int]:
        """Return literals of which at least one is true exactly when a different link is taken."""

    def rest(self) -> Iterable[list[int]]:
        """Return the structural clauses for variables created since the last call."""


class _Preferences:
    """A base for table encodings, which orders each switch's links by distance to the destination."""

    def __init__(self, graph: Graph) -> None:
        self.graph = graph
        self.variables: Iterator[int] = count(1)
        self._new: list[list[int]] = []

    def preferred(self, switch: int, came: int) -> list[int]:
        """Return a switch's links, nearest to the destination first and the ingress link last."""
        graph = self.graph
        return sorted(
            bits(graph.at[switch]),
            key=lambda link: (link == came, graph.distance[graph.far(link, switch)], link),
        )

    def rest(self) -> Iterable[list[int]]:
        """Return the structural clauses for variables created since the last call."""
        new = self._new
        self._new = []
        return new


class Groups(_Preferences):
    """The SAT encoding of fast-failover groups, with one variable for the order of each pair of links."""

    def __init__(self, graph: Graph) -> None:
        super().__init__(graph)
        self._before: dict[tuple[int, int], dict[tuple[int, int], int]] = {}

    def _pairs(self, switch: int, came: int) -> dict[tuple[int, int], int]:
        """Return the literal "a is tried before b" for each pair of links, creating them on first use."""
        found = self._before.get((switch, came))
        if found is None:
            found = self._before[switch, came] = {}
            links = self.preferred(switch, came)
            for a, b in combinations(links, 2):
                found[b, a] = next(self.variables)
                found[a, b] = -found[b, a]
            for a, b, c in combinations(links, 3):  # an order has no circles
                self._new.append([-found[a, b], -found[b, c], -found[c, a]])
                self._new.append([-found[b, a], -found[c, b], -found[a, c]])
        return found

    def choose(self, switch: int, came: int, up: int, true: frozenset[int]) -> int:
        """Return the first live link in the order that the assignment `true` defines."""
        before = self._pairs(switch, came)
        best = -1
        for link in bits(up):
            if best < 0 or _holds(before[link, best], true):
                best = link
        return best

    def other(self, choice: Choice) -> list[int]:
        """Return the literals that put some other live link before the chosen one."""
        before = self._pairs(choice.switch, choice.came)
        return [before[link, choice.out] for link in bits(choice.up) if link != choice.out]

    def order(self, switch: int, came: int, true: frozenset[int]) -> list[int]:
        """Return the full failover order of the links for one ingress of a switch."""
        up = self.graph.at[switch]
        found = []
        while up:
            found.append(self.choose(switch, came, up, true))
            up &= ~(1 << found[-1])
        return found


class Tables(_Preferences):
    """The SAT encoding of arbitrary forwarding tables. Each combination of switch, ingress link and live
    links has one variable per output link, and the first true one selects the output.
    """

    def __init__(self, graph: Graph) -> None:
        super().__init__(graph)
        self._rows: dict[tuple[int, int, int], dict[int, int]] = {}

    def _row(self, switch: int, came: int, up: int) -> dict[int, int]:
        """Return the variable of each live link, with the preferred link last as the default."""
        found = self._rows.get((switch, came, up))
        if found is None:
            links = [link for link in self.preferred(switch, came) if up >> link & 1][::-1]
            found = self._rows[switch, came, up] = {link: next(self.variables) for link in links}
        return found

    def choose(self, switch: int, came: int, up: int, true: frozenset[int]) -> int:
        """Return the first link whose variable is true, or else the preferred link."""
        row = self._row(switch, came, up)
        return next((link for link, variable in row.items() if variable in true), [*row][-1])

    def other(self, choice: Choice) -> list[int]:
        """Return the literals that select a link other than the chosen one."""
        row = self._row(choice.switch, choice.came, choice.up)
        links = list(row)
        earlier = [row[link] for link in links[: links.index(choice.out)]]
        return earlier if choice.out == links[-1] else [*earlier, -row[choice.out]]


def _holds(literal: int, true: frozenset[int]) -> bool:
    """Return whether a SAT literal is satisfied, given the set of true variables."""
    return literal in true if literal > 0 else -literal not in true


@dataclass(frozen=True, slots=True)
class Answer:
    """The result of table synthesis.

    Attributes:
        possible: Whether tables exist, or None if the solver gave up.
        true: The satisfying assignment.
        choices: All forwarding decisions that packets encounter.
        cases: How many combinations of source and failures were checked.
        certificate: Sets of failed links that no tables survive together.
    """

    possible: bool | None
    true: frozenset[int] = frozenset()
    choices: tuple[Choice, ...] = ()
    cases: int = 0
    certificate: tuple[int, ...] = ()


class Synthesis:
    """Counterexample-guided synthesis of failover tables. Learned clauses are kept between calls."""

    def __init__(self, graph: Graph, rules: Rules) -> None:
        """Create a SAT solver for tables on `graph` in the encoding `rules`. Raises TargetError if
        python-sat is not installed.
        """
        self._graph = graph
        self._rules = rules
        self._solver: Any = _solver()
        self._asked: dict[
            int, int
        ] = {}  # failed links -> the variable that switches their clauses on
        self._sources: dict[int, tuple[int, ...]] = {}
        self._learned: set[tuple[int, ...]] = set()

    def decide(self, failures: Sequence[int]) -> Answer:
        """Find tables that survive each of these sets of failed links, or a proof that none exist."""
        graph = self._graph
        for failed in failures:
            if failed not in self._sources:
                self._sources[failed] = graph.connected(failed)
        position = (
            0  # where the last walk failed: what comes before was looked at with other tables
        )
        while True:
            wanted = [self._asked[failed] for failed in failures if failed in self._asked]
            self._solver.conf_budget(CONFLICTS_MAX)
            found = self._solver.solve_limited(assumptions=wanted)
            if found is None:
                return Answer(None)
            if not found:
                core = frozenset(self._solver.get_core() or ())
                kept = tuple([failure for failure in failures if self._asked.get(failure) in core])
                return Answer(False, certificate=kept)
            true = frozenset([literal for literal in self._solver.get_model() if literal > 0])
            known: dict[tuple[int, int, int], int] = {}
            position, learned = self._walk_all(failures, position, true, known)
            if not learned:
                cases = sum(len(self._sources[failed]) for failed in failures)
                choices = tuple([Choice(*row, out) for row, out in sorted(known.items())])
                return Answer(True, true, choices, cases)

    def _walk_all(
        self,
        failures: Sequence[int],
        position: int,
        true: frozenset[int],
        known: dict[tuple[int, int, int], int],
    ) -> tuple[int, int]:
        """Simulate the failure cases cyclically from index `position`, and learn a batch of clauses.

        Returns the index at which to continue and the number of clauses learned.
        """
        learned = 0
        for step in range(len(failures)):
            now = (position + step) % len(failures)
            for source in self._sources[failures[now]]:
                way = self._walk(source, failures[now], true, known)
                learned += bool(way) and self._learn(failures[now], way)
            if learned >= CLAUSES_EACH:
                return now, learned
        return position, learned

    def _walk(
        self, here: int, failed: int, true: frozenset[int], known: dict[tuple[int, int, int], int]
    ) -> list[Choice]:
        """Follow a packet under an assignment. Return its choices if it loops, or [] if it arrives."""
        graph = self._graph
        came = HOST
        way: list[Choice] = []
        seen: set[tuple[int, int]] = set()
        while here != graph.to:
            if (here, came) in seen:
                return way
            seen.add((here, came))
            up = graph.at[here] & ~failed
            out = known.get((here, came, up))
            if out is None:
                out = known[here, came, up] = self._rules.choose(here, came, up, true)
            way.append(Choice(here, came, up, out))
            here = graph.far(out, here)
            came = out
        return []

    def _learn(self, failed: int, way: Sequence[Choice]) -> bool:
        """Add the clause that one choice on a looping path must change. Returns False if it is known."""
        if failed not in self._asked:
            self._asked[failed] = next(self._rules.variables)
        clause = sorted({literal for choice in way for literal in self._rules.other(choice)})
        key = (failed, *clause)
        if key in self._learned:
            return False
        self._learned.add(key)
        for rest in self._rules.rest():
            self._solver.add_clause(rest)
        self._solver.add_clause([*clause, -self._asked[failed]])
        return True

    def shrink(self, certificate: Sequence[int]) -> tuple[int, ...]:
        """Reduce `certificate`, a list of failure cases that no tables survive together, to a minimal
        such list. Each case is a bit mask of failed links.
        """
        kept = list(certificate)
        for failed in sorted(certificate, key=lambda failed: -failed.bit_count()):
            if failed in kept:
                answer = self.decide([other for other in kept if other != failed])
                if answer.possible is False:
                    kept = list(answer.certificate)
        return tuple(kept)


def _solver() -> Any:
    """Create a SAT solver. Raises TargetError if python-sat is not installed."""
    try:
        from pysat.solvers import Solver
    except ImportError:
        raise TargetError(
            "this needs a SAT solver", remedy="pip install 'demi-debugger[resilience]'"
        ) from None
    return Solver(name=SOLVER)
