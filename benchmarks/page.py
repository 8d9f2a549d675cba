"""The exported page of a long run in a headless Chromium: how long it takes to open, and to scroll.

    python benchmarks/page.py [EVENTS]        # 100 000 without an argument

CPU seconds are those of the page's process, which a busy machine does not change much; seconds and frames are
what somebody at the screen has, and mean something on an idle machine only.
"""

from __future__ import annotations

import sys
import tempfile
import time
from pathlib import Path

sys.path.insert(0, str(Path(__file__).parent.parent / "tests"))

from browser import Page
from viewer import long_trace

from demi.export.registry import FORMATS
from demi.export.steps import Source
from demi.trace.codec import load

DRAWN = "document.querySelector('#rows g.event') !== null"
FRAMES = 120
PAN = """new Promise(done => {
  const chart = document.getElementById("chart"), began = performance.now();
  let left = %d;
  const next = () => {
    chart.scrollTop += 700;
    if (left--) requestAnimationFrame(next); else done((performance.now() - began) / 1000);
  };
  chart.scrollTop = 0;
  next();
})"""


def main(events: int) -> None:
    with tempfile.TemporaryDirectory() as folder, Page("about:blank") as page:
        trace, file = Path(folder) / "long.jsonl", Path(folder) / "long.html"
        long_trace(trace, events)
        began = time.process_time()
        file.write_text(FORMATS["html"].write(Source(load(trace))), "utf-8")
        made = time.process_time() - began
        print(f"written   {made:.1f} CPU s, {file.stat().st_size / 1e6:.0f} MB")
        began = time.monotonic()
        page.open(file.as_uri())
        page.until(DRAWN)
        took = time.monotonic() - began
        print(f"opened    {page.cpu_seconds():.2f} CPU s, {took:.2f} s")
        print(f"scrolled  {FRAMES / page.ask(PAN % FRAMES):.0f} frames/s")


if __name__ == "__main__":
    main(int(sys.argv[1]) if len(sys.argv) > 1 else 100_000)
