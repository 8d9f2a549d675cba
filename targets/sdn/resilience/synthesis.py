"""Can tables that never change deliver all packets to which links still lead?  Decided by SAT.

A walk that goes round in circles is a clause (one of its choices must be another one), so a
solver and a walker answer each other until no walk fails, or no choice is left (counterexample-guided
synthesis; Solar-Lezama et al., ASPLOS'06).

What a switch may look at is a `Rules`:
- `Groups`: one list of ports per port of entry, of which the first that is up is taken.  These are the
  fast-failover groups of OpenFlow 1.3.5, section 5.6.1.
- `Tables`: any function of the port of entry and the links that are up.

Where no table can do it, the failures whose clauses contradict one another are the certificate; each of
them is needed.  Needs python-sat.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from itertools import combinations, count
from typing import Any, Protocol

from demi.core.errors import TargetError
from demi.targets.sdn.resilience.graph import HOST, Graph, bits

CONFLICTS_MAX = 1_000_000
"""Of the solver in one call; about a minute, after which the answer is unknown."""
CLAUSES_EACH = 64  # failed walks that are learned from before the solver is asked again
SOLVER = "g4"  # Glucose 4: assumptions, cores and budgets


@dataclass(frozen=True, slots=True)
class Choice:
    """At a switch, for packets that came by a link, with these links up: the link that is taken."""

    switch: int
    came: int
    up: int
    out: int


class Rules(Protocol):
    """What a table may depend on, as variables of a solver, each of which gets the next number."""

    variables: Iterator[int]

    def choose(self, switch: int, came: int, up: int, true: frozenset[int]) -> int:
        """The link that is taken where these variables are true."""

    def other(self, choice: Choice) -> list[int]:
        """Literals of which one is true exactly when another link is taken."""

    def rest(self) -> Iterable[list[int]]:
        """Clauses on variables that are new since the last call."""


class _Preferences:
    """Links of a switch in the order in which they would be tried without reasons: the nearest first."""

    def __init__(self, graph: Graph) -> None:
        self.graph = graph
        self.variables: Iterator[int] = count(1)
        self._new: list[list[int]] = []

    def preferred(self, switch: int, came: int) -> list[int]:
        """Towards the destination first, back where it came from last."""
        graph = self.graph
        return sorted(
            bits(graph.at[switch]),
            key=lambda link: (link == came, graph.distance[graph.far(link, switch)], link),
        )

    def rest(self) -> Iterable[list[int]]:
        new, self._new = self._new, []
        return new


class Groups(_Preferences):
    """A variable for two links at one port of entry: is the less preferred one tried first?"""

    def __init__(self, graph: Graph) -> None:
        super().__init__(graph)
        self._before: dict[tuple[int, int], dict[tuple[int, int], int]] = {}

    def _pairs(self, switch: int, came: int) -> dict[tuple[int, int], int]:
        """(a, b) -> the literal that says that a is tried before b."""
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
        before, best = self._pairs(switch, came), -1
        for link in bits(up):
            if best < 0 or _holds(before[link, best], true):
                best = link
        return best

    def other(self, choice: Choice) -> list[int]:
        before = self._pairs(choice.switch, choice.came)
        return [before[link, choice.out] for link in bits(choice.up) if link != choice.out]

    def order(self, switch: int, came: int, true: frozenset[int]) -> list[int]:
        """The list of a port of entry."""
        up, found = self.graph.at[switch], []
        while up:
            found.append(self.choose(switch, came, up, true))
            up &= ~(1 << found[-1])
        return found


class Tables(_Preferences):
    """For each port of entry and links that are up, variables: the first that is true names the link."""

    def __init__(self, graph: Graph) -> None:
        super().__init__(graph)
        self._rows: dict[tuple[int, int, int], dict[int, int]] = {}

    def _row(self, switch: int, came: int, up: int) -> dict[int, int]:
        """Link -> its variable, the preferred link last: it needs none."""
        found = self._rows.get((switch, came, up))
        if found is None:
            links = [link for link in self.preferred(switch, came) if up >> link & 1][::-1]
            found = self._rows[switch, came, up] = {link: next(self.variables) for link in links}
        return found

    def choose(self, switch: int, came: int, up: int, true: frozenset[int]) -> int:
        row = self._row(switch, came, up)
        return next((link for link, variable in row.items() if variable in true), [*row][-1])

    def other(self, choice: Choice) -> list[int]:
        row = self._row(choice.switch, choice.came, choice.up)
        links = list(row)
        earlier = [row[link] for link in links[: links.index(choice.out)]]
        return earlier if choice.out == links[-1] else [*earlier, -row[choice.out]]


def _holds(literal: int, true: frozenset[int]) -> bool:
    return literal in true if literal > 0 else -literal not in true


@dataclass(frozen=True, slots=True)
class Answer:
    """possible: None when the solver gave up.  true: the variables of the tables.

    choices: all that packets meet.  cases: how many walks they deliver.
    certificate: sets of failed links that no tables survive together.
    """

    possible: bool | None
    true: frozenset[int] = frozenset()
    choices: tuple[Choice, ...] = ()
    cases: int = 0
    certificate: tuple[int, ...] = ()


class Synthesis:
    """The dialogue of solver and walker; what was learned of a failure holds for every later question."""

    def __init__(self, graph: Graph, rules: Rules) -> None:
        self._graph, self._rules = graph, rules
        self._solver: Any = _solver()
        self._asked: dict[
            int, int
        ] = {}  # failed links -> the variable that switches their clauses on
        self._sources: dict[int, tuple[int, ...]] = {}
        self._learned: set[tuple[int, ...]] = set()

    def decide(self, failures: Sequence[int]) -> Answer:
        """Tables that survive each of these sets of failed links, or the proof that there are none."""
        graph = self._graph
        for failed in failures:
            if failed not in self._sources:
                self._sources[failed] = graph.connected(failed)
        at = 0  # where the last walk failed: what comes before was looked at with other tables
        while True:
            wanted = [self._asked[failed] for failed in failures if failed in self._asked]
            self._solver.conf_budget(CONFLICTS_MAX)
            found = self._solver.solve_limited(assumptions=wanted)
            if found is None:
                return Answer(None)
            if not found:
                core = frozenset(self._solver.get_core() or ())
                kept = tuple([one for one in failures if self._asked.get(one) in core])
                return Answer(False, certificate=kept)
            true = frozenset([one for one in self._solver.get_model() if one > 0])
            known: dict[tuple[int, int, int], int] = {}
            at, learned = self._walk_all(failures, at, true, known)
            if not learned:
                cases = sum(len(self._sources[failed]) for failed in failures)
                choices = tuple([Choice(*row, out) for row, out in sorted(known.items())])
                return Answer(True, true, choices, cases)

    def _walk_all(
        self, failures: Sequence[int], at: int, true: frozenset[int],
        known: dict[tuple[int, int, int], int],
    ) -> tuple[int, int]:  # fmt: skip
        """Learn from the next walks that fail, in a circle from `at`.  known: choices that were made."""
        learned = 0
        for step in range(len(failures)):
            now = (at + step) % len(failures)
            for source in self._sources[failures[now]]:
                way = self._walk(source, failures[now], true, known)
                learned += bool(way) and self._learn(failures[now], way)
            if learned >= CLAUSES_EACH:
                return now, learned
        return at, learned

    def _walk(
        self, here: int, failed: int, true: frozenset[int], known: dict[tuple[int, int, int], int]
    ) -> list[Choice]:
        """The choices of a packet that never arrives; none for one that does."""
        graph, came = self._graph, HOST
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
            here, came = graph.far(out, here), out
        return []

    def _learn(self, failed: int, way: Sequence[Choice]) -> bool:
        """One of these choices must be another one."""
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
        """Without failures that are not needed: the others alone are still too much."""
        kept = list(certificate)
        for failed in sorted(certificate, key=lambda one: -one.bit_count()):
            if failed in kept:
                answer = self.decide([one for one in kept if one != failed])
                if answer.possible is False:
                    kept = list(answer.certificate)
        return tuple(kept)


def _solver() -> Any:
    try:
        from pysat.solvers import Solver
    except ImportError:
        raise TargetError(
            "this needs a SAT solver", remedy="pip install 'demi-debugger[resilience]'"
        ) from None
    return Solver(name=SOLVER)
