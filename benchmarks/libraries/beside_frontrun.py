"""Run demi and frontrun in turn on six races between two threads, and compare their CPU time.

    python benchmarks/libraries/beside_frontrun.py [--seed 1] [--packages DIR]

The races are those of frontrun's README and case studies, written anew against current releases of
the libraries. Each figure is the CPU time of a whole command. That of demi includes minimization,
and that of frontrun its ten reproductions. Like frontrun, demi divides `+=` here.
"""

from __future__ import annotations

import argparse
import compileall
import os
import re
import resource
import subprocess
import sys
import tempfile
from pathlib import Path

from reported_bugs import install

import demi

PACKAGES = "frontrun==0.7.0 pydispatcher==2.0.7 pykka==4.5.0 cachetools==8.0.5 pybreaker==1.4.1"

# Each scenario defines `setup()`, two `WORKERS` that take its result, and `holds(state)`.
SCENARIOS = {
    "counter": """
class Counter:
    value = 0
    def increment(self):
        value = self.value
        self.value = value + 1
setup, WORKERS = Counter, [Counter.increment] * 2
def holds(counter): return counter.value == 2
""",
    "pydispatch": """
from pydispatch import dispatcher
def setup():
    dispatcher.connections.clear()
    return object()
def first(): pass
def second(): pass
WORKERS = [lambda sender, to=to: dispatcher.connect(to, "s", sender, False) for to in (first, second)]
def holds(sender): return len(dispatcher.getReceivers(sender, "s")) == 2
""",
    "pykka": """
import pykka, types
class Listener(pykka.ThreadingActor):
    use_daemon_thread = True
    def __init__(self, state):
        super().__init__()
        self.state = state
    def on_receive(self, message): self.state.received = True
def setup():
    state = types.SimpleNamespace(sent=False, received=False)
    state.actor = Listener.start(state)
    return state
def tell(state):
    try:
        state.actor.tell("hello")
        state.sent = True
    except pykka.ActorDeadError:
        pass
WORKERS = [tell, lambda state: state.actor.stop()]
def holds(state): return state.received or not state.sent
""",
    "cachetools": """
import cachetools
def setup(): return cachetools.Cache(10)
WORKERS = [lambda cache, key=key: cache.__setitem__(key, 1) for key in "ab"]
def holds(cache): return cache.currsize == len(cache)
""",
    "pybreaker": """
import pybreaker
def setup(): return pybreaker.CircuitMemoryStorage("closed")
WORKERS = [lambda storage: storage.increment_counter()] * 2
def holds(storage): return storage.counter == 2
""",
    "urllib3": """
import urllib3
def setup(): return urllib3.HTTPConnectionPool("server")
WORKERS = [lambda pool: pool._new_conn()] * 2
def holds(pool): return pool.num_connections == 2
""",
}

MAIN = """
def main():
    import threading
    state = setup()
    threads = [threading.Thread(target=worker, args=(state,)) for worker in WORKERS]
    for thread in threads: thread.start()
    for thread in threads: thread.join()
    assert holds(state)
"""
TARGET = """
import demi
program = demi.Program("scenario.py:main", switches=("scenario", {name!r}), free_threaded=True)
target = demi.programs("race", {{"app": program}})
"""
FRONTRUN = """
import frontrun, scenario
result = frontrun.explore(
    scenario.setup, scenario.WORKERS, scenario.holds, trace_packages=[{name!r}, {name!r} + ".*"]
)
raise SystemExit(0 if result.property_holds else "found")
"""


def measure(command: list[str], folder: Path, libraries: Path, sign: str) -> str:
    """Run a command, and say whether its output has the sign of a find, and its CPU time."""
    before = resource.getrusage(resource.RUSAGE_CHILDREN)
    environment = {**os.environ, "PYTHONPATH": str(libraries)}
    done = subprocess.run(
        command, cwd=folder, env=environment, capture_output=True, text=True, check=False
    )
    after = resource.getrusage(resource.RUSAGE_CHILDREN)
    seconds = after.ru_utime + after.ru_stime - before.ru_utime - before.ru_stime
    if re.search(sign, done.stdout + done.stderr, re.MULTILINE):
        return f"found  {seconds:5.2f} s"
    return f"{'error ' if done.returncode else 'missed'} {seconds:5.2f} s"


def main() -> None:
    """Print one line for each scenario."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--packages", type=Path, default=Path.home() / ".cache" / "demi-reports")
    options = parser.parse_args()
    libraries = install(PACKAGES, options.packages.resolve())
    # An installed package has its bytecode, but a checkout may be barred from caching it.
    compileall.compile_dir(Path(demi.__file__).parent, quiet=1)
    for name, scenario in SCENARIOS.items():
        with tempfile.TemporaryDirectory() as temporary:
            folder = Path(temporary)
            (folder / "scenario.py").write_text(scenario + MAIN)
            (folder / "target.py").write_text(TARGET.format(name=name))
            (folder / "peer.py").write_text(FRONTRUN.format(name=name))
            fuzz = [sys.executable, "-m", "demi", "fuzz", "target.py", "-j", "1"]
            fuzz += ["--expect", "crash", "--seed", str(options.seed)]
            ours = measure(fuzz, folder, libraries, "^id +crash/AssertionError")
            peer = [sys.executable, str(libraries / "bin" / "frontrun"), sys.executable, "peer.py"]
            theirs = measure(peer, folder, libraries, "^found$")
        print(f"{name:11} demi {ours}   frontrun {theirs}", flush=True)


if __name__ == "__main__":
    main()
