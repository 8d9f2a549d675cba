"""The command `demi resilience`, which finds failover tables for a network or shows that none exist."""

from __future__ import annotations

import json
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any

import typer

from demi.console.session import CommandSession, write_file
from demi.console.writer import Line
from demi.core.errors import ExitCode, UsageError, nearest
from demi.core.formatting import count, plural

if TYPE_CHECKING:
    from demi.targets.sdn.network.topology import Topology
    from demi.targets.sdn.resilience.graph import Graph
    from demi.targets.sdn.resilience.synthesis import Answer, Rules, Synthesis

ROWS_MAX = 40  # of tables and certificates that people see without -v
GROUPS = "groups"
TABLES = "tables"
_KINDS = {GROUPS: "fast-failover groups", TABLES: "tables"}


@dataclass(frozen=True, slots=True)
class Asked:
    """One resilience problem: a topology, a destination `host`, and the `most` links that may fail."""

    topology: Topology
    host: str
    graph: Graph
    most: int
    kind: str


def resilience(
    context: typer.Context,
    topology: Annotated[
        str,
        typer.Argument(
            help="A topology name such as grid:3 or ring:6, or a JSON file.", metavar="TOPOLOGY"
        ),
    ],
    to: Annotated[
        str, typer.Option("--to", help="The destination host of the packets.", metavar="HOST")
    ],
    failures: Annotated[
        str, typer.Option(help="How many links may fail at the same time: a number, or all.")
    ] = "all",
    kind: Annotated[
        str,
        typer.Option(
            "--kind",
            help=(
                "What a switch may use: groups (OpenFlow's fast failover, a list of output ports"
                " for each input port) or tables (any rule on the input port and the working"
                " links)."
            ),
        ),
    ] = GROUPS,
    out: Annotated[
        Path | None, typer.Option(help="Write the groups to this JSON file, for controllers.")
    ] = None,
) -> int:
    """Decide whether fixed tables of switches deliver every packet while links fail.

    Switches see only their own links, and no controller helps.  The exit code is 0 with the tables, 1 when
    there are none, and 5 when the solver gave up.

    \b
    Examples:
      demi resilience ring:6 --to h1
      demi resilience examples/diamond.json --to h4 --failures 1
    """
    from demi.targets.sdn.network.topology import find_topology
    from demi.targets.sdn.resilience.graph import question
    from demi.targets.sdn.resilience.synthesis import Groups, Synthesis, Tables

    session: CommandSession = context.obj
    if kind not in _KINDS:
        raise UsageError(
            f"there is no kind of failover called {kind!r}",
            where="--kind",
            remedy=nearest(kind, list(_KINDS)),
        )
    if out is not None and kind != GROUPS:
        raise UsageError(
            "only a solution with fast-failover groups can be written to a file",
            where="--out",
            remedy=f"--kind {GROUPS}",
        )
    network = find_topology(topology)
    graph, most = question(network, to, _number(failures))
    asked = Asked(network, to, graph, most, kind)
    rules = Groups(graph) if kind == GROUPS else Tables(graph)
    synthesis = Synthesis(graph, rules)
    with session.progress() as progress:
        progress.update(f"resilience {topology}  {plural(len(list(graph.failures(most))), 'case')}")
        found = synthesis.decide(list(graph.failures(most)))
        if found.possible:
            return _report_possible(session, asked, rules, found, out)
        if found.possible is None:
            return _report_unknown(session, asked)
        return _report_impossible(session, asked, synthesis, found.certificate)


def _number(failures: str) -> int | None:
    """Parse `--failures` into a number of links, or None for `all`."""
    if failures == "all":
        return None
    if not failures.isascii() or not failures.isdigit():
        raise UsageError(
            f"{failures!r} is not a number of links", where="--failures", remedy="1, 2, ... or all"
        )
    return int(failures)


def _heading(asked: Asked) -> list[Line]:
    """Return the output line that describes the network and the destination."""
    graph = asked.graph
    size = f"{plural(len(graph.names), 'switch').replace('switchs', 'switches')}, "
    size += plural(len(graph.links), "link")
    return [
        Line(
            "network", f"{asked.topology.name}: {size}; to {asked.host} at {graph.names[graph.to]}"
        )
    ]


def _describe_failures(asked: Asked) -> str:
    """Describe the assumed failures, as in `up to 2 links fail`."""
    if asked.most == len(asked.graph.links):
        return "any links fail"
    return "1 link fails" if asked.most == 1 else f"up to {asked.most} links fail"


def _report_possible(
    session: CommandSession, asked: Asked, rules: Rules, found: Answer, out: Path | None
) -> int:
    """Print the tables that were found, confirm and save any groups, and return the exit code."""
    from demi.targets.sdn.resilience import groups
    from demi.targets.sdn.resilience.synthesis import Groups

    data: dict[str, Any] = {"cases": found.cases}
    said = f"possible: {_KINDS[asked.kind]} deliver every packet while {_describe_failures(asked)}"
    cases = f"{count(found.cases)} combinations of a sending switch and failed links"
    lines = [*_heading(asked), Line("result", said, "good"), Line("cases", cases)]
    if isinstance(rules, Groups):
        table = groups.rows(asked.topology, asked.graph, rules, found.true)
        lost = groups.confirm(asked.topology, asked.host, table, asked.most)
        if lost is not None:  # demi's own mistake, which must not end as "possible"
            raise AssertionError(f"the synthesized groups fail in simulation: {lost.broken().text}")
        lines.append(Line("confirmed", "in simulated switches with these groups"))
        data["groups"] = groups.written(asked.topology, asked.host, table)
        shown = [(row.switch, row.came, row.said) for row in table]
        if out is not None:
            write_file(out, json.dumps(data["groups"], indent=1) + "\n")
            lines.append(Line("saved", str(out), wrap=False))
    else:
        shown = list(groups.lines(asked.graph, found.choices))
        data["tables"] = [
            {"switch": switch, "packets": came, "take": to} for switch, came, to in shown
        ]
    lines += _table(shown, session.verbose)
    session.writer.emit(_summary("possible", ExitCode.OK, asked, lines, **data))
    return int(ExitCode.OK)


def _table(rows: Sequence[tuple[str, str, str]], every: bool) -> list[Line]:
    """Format rows of (switch, ingress, ports to try) as a table, shortened unless `every` is set."""
    shown = rows if every else rows[:ROWS_MAX]
    wide = [
        max([len(head), *(len(row[column]) for row in shown)])
        for column, head in ((0, "at"), (1, "from"))
    ]
    lines = [
        Line(
            "" if number else "table", f"{switch:{wide[0]}}  {came:{wide[1]}}  {tries}", wrap=False
        )
        for number, (switch, came, tries) in enumerate([("at", "from", "first that is up"), *shown])
    ]
    if len(shown) < len(rows):
        lines.append(Line("", f"and {plural(len(rows) - len(shown), 'row')} more: -v shows them"))
    return lines


def _report_unknown(session: CommandSession, asked: Asked) -> int:
    """Report that the solver gave up, and return the exit code."""
    lines = [
        *_heading(asked),
        Line("result", "unknown: the solver gave up, so a solution may or may not exist", "warn"),
    ]
    next_commands = _suggest_fewer_failures(asked, max(asked.most - 1, 1))
    session.writer.emit(_summary("unknown", ExitCode.NOTHING, asked, lines, next_commands))
    return int(ExitCode.NOTHING)


def _report_impossible(
    session: CommandSession, asked: Asked, synthesis: Synthesis, certificate: Sequence[int]
) -> int:
    """Print a minimal set of failure cases that no tables survive, and return the exit code."""
    graph = asked.graph
    certificate = synthesis.shrink(certificate)
    said = f"impossible: no {_KINDS[asked.kind]} deliver every packet while {_describe_failures(asked)}"
    lines = [*_heading(asked), Line("result", said, "bad")]
    lines.append(
        Line(
            "because",
            f"no configuration handles all of these {len(certificate)} cases, although one exists"
            " if any single case is left out:",
        )
    )
    shown = certificate if session.verbose else certificate[:ROWS_MAX]
    lines += [Line("down", graph.said(failed), wrap=False) for failed in shown]
    if len(shown) < len(certificate):
        lines.append(Line("", f"and {len(certificate) - len(shown)} more: -v shows them"))
    survived = _most_failures_survived(asked, synthesis)
    text = f"{plural(survived, 'failure')} at a time can be survived" if survived else "no failure"
    lines.append(Line("at most", text))
    next_commands = _suggest_fewer_failures(asked, survived) if survived else []
    if asked.kind == GROUPS:
        next_commands += [_command(asked, asked.most, TABLES)]
    data = {"certificate": [graph.said(failed) for failed in certificate], "survived": survived}
    summary = _summary("impossible", ExitCode.VIOLATION, asked, lines, next_commands, **data)
    session.writer.emit(summary)
    return int(ExitCode.VIOLATION)


def _most_failures_survived(asked: Asked, synthesis: Synthesis) -> int:
    """Return the largest number of simultaneous failures that tables of this kind can survive."""
    for most in range(1, asked.most + 1):
        if not synthesis.decide(list(asked.graph.failures(most))).possible:
            return most - 1
    return asked.most


def _command(asked: Asked, most: int, kind: str) -> str:
    """Return the `demi resilience` command for this network with other options."""
    from demi.console.messages import command

    words = ["resilience", asked.topology.name, "--to", asked.host]
    words += ["--failures", str(most)] if most < len(asked.graph.links) else []
    return command(*words, *(["--kind", kind] if kind != GROUPS else []))


def _suggest_fewer_failures(asked: Asked, most: int) -> list[str]:
    """Return a suggested command that retries with at most `most` failures."""
    return [_command(asked, most, asked.kind)]


def _summary(
    verdict: str,
    code: ExitCode,
    asked: Asked,
    lines: Sequence[Line],
    next_commands: Sequence[str] = (),
    **data: object,
) -> Any:
    """Build the command's summary message, with the problem's parameters as JSON data."""
    from demi.console.messages import summary

    known = {"topology": asked.topology.name, "to": asked.host, "failures": asked.most}
    return summary(verdict, code, lines, next_commands, kind=asked.kind, **known, **data)
