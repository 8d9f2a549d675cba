"""What it costs to look into a finding, and whether demi sees the Go lines that gdb sees.

Run it in the finding's project, with the server of that finding first on the PATH:

    python benchmarks/findings/watching.py cost TRACE TARGET FILE:LINE [EXPRESSION...]
    python benchmarks/findings/watching.py debug TRACE TARGET FILE:LINE OLD_CHECKOUT
    python benchmarks/findings/watching.py lines TRACE TARGET FILE.go...

`lines` needs a build with symbols. It replays the trace once, with a breakpoint wherever gdb, the leads or a
stripped build would have one. Lines that run only as inlined copies are counted apart, since leads name the
line of the call.
"""

from __future__ import annotations

import os
import resource
import subprocess
import sys
from collections import defaultdict
from pathlib import Path


def measure(*words: str, checkout: str = "") -> float:
    """Return the CPU seconds of a command of demi, with all its processes."""
    environment = {**os.environ, **({"PYTHONPATH": checkout} if checkout else {})}
    before = resource.getrusage(resource.RUSAGE_CHILDREN)
    command = [sys.executable, "-P", "-m", "demi", *words]
    done = subprocess.run(command, env=environment, capture_output=True, text=True, check=False)
    if done.returncode > 1:
        sys.exit(done.stdout + done.stderr)
    after = resource.getrusage(resource.RUSAGE_CHILDREN)
    return after.ru_utime + after.ru_stime - before.ru_utime - before.ru_stime


def print_cost(trace: str, target: str, *question: str) -> None:
    replay = measure("replay", trace, "--target", target)
    watch = measure("watch", trace, "--target", target, "--line", *question)
    print(f"replay {replay:.1f} s, watch {watch:.1f} s: {watch / replay:.2f} replays")


def print_start(trace: str, target: str, place: str, old: str) -> None:
    words = "debug", trace, "--target", target, "--break", place, "--do", "where"
    before, now = measure(*words, checkout=old), measure(*words)
    print(f"debug starts in {now:.1f} s, and in {before:.1f} s before: {now / before:.0%}")


def print_lines(path: str, spec: str, *files: str) -> None:
    from demi.debugger.line_watch.native import NativeWatch
    from demi.debugger.line_watch.question import HitLog, Place, Question
    from demi.debugger.line_watch.run import list_servers
    from demi.engine.loading.loader import load_target
    from demi.engine.loading.project import make_recorded_subject
    from demi.engine.loading.settings import read_configuration
    from demi.interpose.processes.languages.go_stack import line_table
    from demi.interpose.processes.languages.statement_marks import list_statements
    from demi.scheduler.execute import as_recorded
    from demi.scheduler.replay import replay
    from demi.trace.codec import load

    sites = defaultdict(list)  # By address: who would break there, and for which line.
    executed = defaultdict(set)

    class Comparison(NativeWatch):
        def _read_lines(self, process, module, is_program):
            table, gdb = line_table(module.elf), self._gdb_of(process, module)
            statements = list_statements(module.elf)
            for file in files:
                own, headings, found = set(), set(), []
                for entry, _, ranges in table.functions_in(Place(file).is_in):
                    headings.add(ranges[0][3])
                    for begin, end, _ in table.list_own_ranges(entry):
                        own.update(range(begin, end))
                    for kind, marks in (("marks", statements), ("stripped", ())):
                        for address, line in table.find_lines(entry, marks).items():
                            found.append((address, kind, line))
                lines = sorted({*gdb.call("list_lines", file)} - headings)
                for address, _, line in gdb.call("find_addresses", file, lines):
                    found.append((address, "gdb" if address in own else "inlined", line))
                for address, kind, line in found:
                    if line not in headings:  # Leads leave out the first line of a function.
                        sites[address].append((kind, (file, line)))
            return {address: address for address in sites}

        def _visit(self, thread, watched, line):
            for kind, place in sites[line]:
                executed[kind].add(place)
            watched.program.remove(thread.tracee.pc)

    trace = load(Path(path))
    target = load_target(spec, read_configuration(Path.cwd())).target
    with make_recorded_subject(as_recorded(target, trace.header), trace, {}) as subject:
        watch = Comparison(subject.world, list_servers(trace), HitLog(Question(Place(files[0]))))
        with watch.installed():
            watch.attach()
            assert replay(subject, trace).divergence is None
    seen = executed["gdb"]
    print(
        f"gdb sees {len(seen)} lines, and {len(executed['inlined'] - seen)} only as inlined copies"
    )
    for kind in ("marks", "stripped"):
        missed, added = seen - executed[kind], executed[kind] - seen - executed["inlined"]
        share = len(missed | added) / len(seen)
        print(f"{kind}: {len(missed)} missed, {len(added)} added: {share:.1%}")


if __name__ == "__main__":
    {"cost": print_cost, "debug": print_start, "lines": print_lines}[sys.argv[1]](*sys.argv[2:])
