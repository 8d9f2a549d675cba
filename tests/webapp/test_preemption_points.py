"""Each call site of a handler is tried before any is tried twice, and conflicts come first."""

from demi.webapp.inprocess.preemption_points import BASELINE_INTERVAL, choose_preemption_points

HANDLER = """
redeemed = set()
def redeem(code):
    for _ in range(100):
        code = scramble(code)
    note(code)
    text = describe(code)
    redeemed.add(code)
"""


def test_a_loop_does_not_delay_the_call_before_a_write(tmp_path):
    path = tmp_path / "app.py"
    path.write_text(HANDLER)
    calls = [(str(path), line, 0) for line in [5] * 100 + [6, 7]]
    attempts = [attempt for attempt in range(200) if attempt % BASELINE_INTERVAL][: len(calls)]
    points = [choose_preemption_points(attempt, calls, 1)[0] for attempt in attempts]
    assert points[0] == 102 and 101 in points[:3]
    assert sorted(points) == list(range(1, 103))
