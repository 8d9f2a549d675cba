"""What demi's bursts and further keys use up does not count against a server."""

import pytest

from tests.verdicts.small_project import SmallProject

pytestmark = [pytest.mark.slow, pytest.mark.needs("ptrace")]
SERVER = '{"n1": "python3 -S server.py"}'
LIMITS_THE_RATE = """
    import time
    from base import load, serve, store

    times, banned_until = [], [0]

    def add(value):
        times.append(now := time.monotonic())
        if now >= banned_until[0] and len([one for one in times if one > now - 1]) > 12:
            banned_until[0] = now + {seconds}
        if now < banned_until[0]:
            raise ValueError("too many requests")
        store("log", [value])

    serve({{"add": add, "read": lambda: load("log")}})
"""


@pytest.mark.parametrize(("seconds", "code"), [(25, 0), (1e9, 1)])
def test_a_ban_after_a_burst_is_an_outage_only_if_it_lasts(tmp_path, seconds, code):
    server = LIMITS_THE_RATE.format(seconds=seconds)
    answer = SmallProject(tmp_path, SERVER, "faults=[]", server=server).fuzz("-n 2")
    assert answer.code == code, answer


TAKES_THE_NEWEST = """
    from base import serve

    waiting, done = [], []

    def work():
        if {drops} and len(waiting) > 20:
            waiting.pop(0)
        if waiting:
            done.append(waiting.pop())

    serve({{"add": waiting.append, "read": lambda: done}}, work, 0.5)
"""


@pytest.mark.parametrize("drops", [False, True])
def test_a_backlog_may_be_worked_off_from_its_newest_end(tmp_path, drops):
    server = TAKES_THE_NEWEST.format(drops=drops)
    answer = SmallProject(tmp_path, SERVER, "faults=[]", server=server).fuzz("-n 2")
    assert answer.code == int(drops), answer


HAS_SIX_KEYS = """
    from base import load, serve, store

    rows = dict(row.split() for row in load("log")[: {kept}])

    def write(key, value):
        if key not in rows and len(rows) >= 6:
            raise ValueError("the table is full")
        store("log", [f"{{key}} {{value}}"])
        rows[key] = value

    serve({{"write": write, "read": lambda key: [rows[key]] if key in rows else []}})
"""
REGISTERS = """import demi
from wire import ask, connect

def write(client, key, value):
    ask(client, "write", key, value)

def read(client, key):
    return next(map(int, ask(client, "read", key)), None)

servers = {"n1": "python3 -S server.py"}
target = demi.replicated("case", servers, connect=connect, write=write, read=read, faults=["crash"])
"""


@pytest.mark.parametrize(("kept", "code"), [(None, 0), (-1, 1)])
def test_a_table_may_be_full_of_the_keys_that_are_written_once(tmp_path, kept, code):
    project = SmallProject(tmp_path, server=HAS_SIX_KEYS.format(kept=kept))
    (tmp_path / "target.py").write_text(REGISTERS)
    answer = project.fuzz("-n 3")
    assert answer.code == code, answer
