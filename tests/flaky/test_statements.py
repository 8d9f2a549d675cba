"""Where CPython with the GIL can switch threads."""

from __future__ import annotations

from pathlib import Path

from demi.interpose.processes.holds.statements import may_hold

SOURCE = '''
def work(self):
    """Neither this nor `try` uses up the switch at the start of a function."""
    try:  # place
        count = self.count  # place
        self.count = count + 1
        if self.connection:
            self.connection.send(count)
        if self.is_open:  # place
            self.socket.send(count)  # place
        total = (
            len(self.items)  # place
        )
    finally:
        self.done = total  # place
'''


def test_only_lines_with_a_switch_are_places(tmp_path: Path) -> None:
    path = tmp_path / "work.py"
    path.write_text(SOURCE)
    lines = dict(enumerate(SOURCE.splitlines()[3:], 4))
    places = {number for number in lines if may_hold(str(path), number, "work", has_gil=True)}
    assert places == {number for number, text in lines.items() if text.endswith("# place")}
    assert may_hold(str(path), 6, "work", has_gil=False)
