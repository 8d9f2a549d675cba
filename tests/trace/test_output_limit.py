"""A trace keeps a bounded part of a server's output, and says what it leaves out."""

import pytest

from demi.trace.codec import load
from demi.trace.output_limit import NODE_CHARACTERS, OutputLimit, has_omitted_lines
from tests.verdicts.guarantees.projects import Registers

LINE = "x" * 99
FLOOD = [LINE] * (NODE_CHARACTERS // 100)


def test_output_is_whole_up_to_the_limit_of_its_own_node():
    limit = OutputLimit()
    for node in 0, 1:
        assert limit.apply(node, FLOOD, (), has_failed=False) == tuple(FLOOD)
    assert limit.apply(0, ["elected"], (), has_failed=False) == ("elected",)


def test_a_later_step_keeps_its_first_lines_and_the_remarks_of_demi():
    limit = OutputLimit()
    limit.apply(0, FLOOD, (), has_failed=False)
    *first, note, remark = limit.apply(0, [*FLOOD, "stalls", LINE], ["stalls"], has_failed=False)
    assert (first, remark) == ([LINE] * 5, "stalls")
    assert has_omitted_lines([note]) and "9 996 lines" in note


def test_a_failing_step_keeps_the_reason_at_its_end():
    kept = OutputLimit().apply(0, [*FLOOD, *FLOOD, "panic: no log"], (), has_failed=True)
    assert has_omitted_lines(kept) and kept[-1] == "panic: no log"


@pytest.mark.slow
@pytest.mark.needs("ptrace")
def test_the_failure_of_a_server_that_floods_its_output_is_minimized_and_replayed(tmp_path):
    project = Registers(tmp_path, "loses")
    server = tmp_path / "registers.py"
    flood = "import os, threading, time\n\ndef flood():\n    while True:\n"
    flood += "        os.write(1, (b'x' * 999 + b'\\n') * 1000)\n        time.sleep(1)\n\n"
    flood += "threading.Thread(target=flood, daemon=True).start()\n"
    server.write_text(flood + server.read_text())
    assert project.restart() == 1
    for path in tmp_path.glob("traces/*.jsonl"):
        assert any(has_omitted_lines(entry.log) for entry in load(path))
        assert path.stat().st_size < 2 * NODE_CHARACTERS
    assert project.demi("replay 1") == 1 and "differs" not in project.text
