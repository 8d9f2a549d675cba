"""How long the chart and the story of a long run take.

    python benchmarks/cost/chart.py [STEPS]

Nine servers replicate a write every 20 steps, and one of them crashes every 10,000 steps.
The figure is the CPU time for a trace that is already loaded.
"""

from __future__ import annotations

import sys
import time
from collections.abc import Iterator
from itertools import count, islice

from demi.core.invariant import Detail, Verdict, Violation
from demi.render.clusters.chart.drawing import ChartDrawing
from demi.render.clusters.chart.model import chart_of
from demi.render.clusters.chart.story import format_story
from demi.trace.model import Entry, Footer, RunHeader, Trace

SERVERS = tuple(f"n{number}" for number in range(1, 10))


def make_entries() -> Iterator[Entry]:
    for number in count(1):
        server = SERVERS[number % len(SERVERS)]
        call = f"{server} add({700000 + number})"
        yield Entry(f"client!clock#{number}", log=(f"{call} begins",), extra={"time": number / 50})
        yield Entry(f"client>{server}:add#{number}")
        for follower in SERVERS[1:]:
            yield Entry(f"n1>{follower}:append#{number}")
            yield Entry(f"{follower}>n1:appended#{number}")
        yield Entry(f"n1!clock#{number}", log=(f"committed entry {number}",))
        yield Entry(f"{server}>client:ok#{number}", log=(f"{call} ok",))
        if fault := {100: "crash", 200: "restart"}.get(number % 500):
            yield Entry(f"ext:{fault}(n2)#{number // 500 + 1}")


def make_trace(steps: int) -> Trace:
    wrong_read = Entry("n2>client:values#1", log=('n2 read() ok: ""',))
    entries = (*islice(make_entries(), steps - 1), wrong_read)
    detail = Detail(("n2",), "700001 was acknowledged", "never read/hang")
    footer = Footer(Verdict.VIOLATED, "", steps, Violation("nothing_lost", detail, steps - 1))
    header = RunHeader("store", {}, (*SERVERS, "client"), strategy="episodes")
    return Trace(header, entries, footer)


def main() -> None:
    trace = make_trace(int(sys.argv[1]) if sys.argv[1:] else 100_000)
    began = time.process_time()
    chart = chart_of(trace)
    assert chart is not None
    ChartDrawing(chart, cells=80).list_rows()
    format_story(chart, cells=80, rows=8)
    print(f"{len(trace.entries):,} steps: {time.process_time() - began:.2f} s")


if __name__ == "__main__":
    main()
