"""The code that runs only because of a fault is recorded, and views open at it."""

from __future__ import annotations

import sys
from pathlib import Path

import pytest

from demi.core.locations import CodePoint
from demi.flaky.reaction import FUNCTIONS_MAX, Weight, select_reaction, weigh
from demi.interpose.processes.languages.node_sites import without_await_helpers
from demi.render.cause import project_lines
from demi.render.explanation import Explanation
from demi.render.reaction import NO_REACTION, leading_function
from demi.trace.codec import load

from .conftest import Project

CLIENT = """\
// Bug: a lost connection is replaced, but the request that waits is dropped.
import net from "net";

class Client {
  connect() {
    this.socket = net.connect(6379, "127.0.0.1").on("error", () => {});
    this.socket.on("data", () => this.waiting?.()).on("close", () => this.closed());
  }
  closed() {
    let attempts = 0;
    if (this.isDone) return;
    this.waiting = null;
    attempts++;
    console.log("reconnecting");
    this.connect();
  }
}
const client = new Client();
client.connect();
client.socket.write("PING\\r\\n");
await new Promise((resolve) => (client.waiting = resolve));
client.isDone = true;
client.socket.destroy();
"""


@pytest.mark.parametrize(
    ("text", "is_python", "weight"),
    [
        ("self.size -= 1", True, Weight.CHANGES_STATE),
        ("count = 0", True, Weight.COMPUTES),
        ("shared = None", True, Weight.CHANGES_STATE),
        ("self.retry(delay=1)", True, Weight.CALLS),
        ("except OSError:", True, Weight.HANDLES_ERROR),
        ("logger.warning('lost')", True, Weight.IDLE),
        ("first.reserve && (first = null)", False, Weight.CHANGES_STATE),
        ("count++;", False, Weight.COMPUTES),
        ("const next = this.queue[0];", False, Weight.COMPUTES),
        ("if (this.size === 0) {", False, Weight.COMPUTES),
        ("} else {", False, Weight.IDLE),
    ],
)
def test_a_line_weighs_by_what_it_does(text: str, is_python: bool, weight: Weight) -> None:
    assert weigh(text, is_python, {"count"}) is weight


def test_functions_that_do_less_are_counted_and_left_out(tmp_path: Path) -> None:
    helpers = [f"def helper{number}():\n    work({number})\n" for number in range(FUNCTIONS_MAX)]
    (path := tmp_path / "pool.py").write_text(
        "def drop(self):\n    self.size = 0\n" + "".join(helpers)
    )
    names = ["drop", *(f"helper{number}" for number in range(FUNCTIONS_MAX))]
    found = select_reaction(
        {CodePoint(str(path), 2 * n, name): () for n, name in enumerate(names, 1)}
    )
    assert [one.line.function for one in found.functions] == ["drop", *names[2:]]
    assert (found.omitted, leading_function(found)) == (1, found.functions[0])


def test_a_handler_that_an_error_only_passes_has_not_reacted(tmp_path: Path) -> None:
    text = "def {}():\n  try: read()\n  except KeyError:\n    a()\n  except OSError:\n    b()\n"
    (path := tmp_path / "client.py").write_text(text.format("inner") + text.format("outer"))
    lines = [(3, "inner"), (5, "inner"), (6, "inner"), (9, "outer"), (11, "outer")]
    (found,) = select_reaction({CodePoint(str(path), *one): () for one in lines}).functions
    assert [line.text for line in found.lines] == ["except OSError:", "b()"]


def test_the_emulation_of_await_is_no_part_of_a_stack() -> None:
    frames = [(3, "adopt"), (7, "step"), (8, ""), (4, "__awaiter"), (40, "step"), (52, "")]
    stack = [CodePoint("/client.js", line, name) for line, name in frames]
    assert without_await_helpers(stack) == without_await_helpers(stack[3:]) == (*stack[4:],)


def explain(project: Project, program: str, name: str, runs: int) -> Explanation:
    answer = project.search(program, name, options=f"--with redis --faults -n {runs}")
    project.assert_replays(answer)
    traces = map(load, project.folder.glob("traces/*.jsonl"))
    (failure,) = (one for one in traces if one.violation and not one.violation.detail.condition)
    return Explanation(failure)


@pytest.mark.slow
@pytest.mark.needs("ptrace", "redis")
def test_python_opens_at_the_last_change_that_the_fault_causes(project: Project) -> None:
    project.add("forgets_name.py")
    deciding = explain(project, sys.executable, "forgets_name.py", 50).deciding
    assert deciding is not None
    assert (deciding.basis, deciding.label, len(deciding.prelude)) == ("reacts", "lead", 1)
    assert [frame.function for frame in deciding.frames] == ["retry", "<module>"]
    assert deciding.frames[0].text == "restored, name = name, None"


@pytest.mark.slow
@pytest.mark.needs("ptrace", "redis", "node")
def test_node_opens_at_the_handler_and_still_names_the_wait(project: Project) -> None:
    project.add("drops.mjs", CLIENT)
    explanation = explain(project, "node", "drops.mjs", 10)
    deciding = explanation.deciding
    assert deciding is not None and deciding.line is not None
    assert (deciding.line.function, deciding.line.text) == ("closed", "this.waiting = null;")
    assert "waits for ever at drops.mjs:21" in deciding.sequel[0]
    assert project_lines(explanation.trace)[0][0] == deciding.line  # where SARIF points


@pytest.mark.slow
@pytest.mark.needs("ptrace", "redis")
def test_a_fault_that_nothing_reacts_to_says_so(project: Project) -> None:
    project.add(
        "deaf.py",
        "import socket\n"
        "server = socket.create_connection(('localhost', 6379))\n"
        "server.sendall(b'PING\\r\\n')\n"
        "assert server.recv(100)\n",
    )
    explanation = explain(project, sys.executable, "deaf.py", 4)
    assert NO_REACTION in [fact.text for fact in explanation.list_summary()]
