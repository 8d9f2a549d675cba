"""The pytest plugin in a small project of its own: a test fails, its trace replays, corrected code passes."""

from __future__ import annotations

import os
import re
import shutil
import subprocess
import sys
import tomllib
from dataclasses import dataclass
from pathlib import Path

import pytest
from starter import run_demi

ROOT = Path(__file__).parent.parent
ENVIRONMENT = {
    **{key: value for key, value in os.environ.items() if not key.startswith(("DEMI_", "PYTEST"))},
    "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1",  # also where demi was installed before it had a plugin
    "COLUMNS": "100",
}


@dataclass(frozen=True)
class Project:
    """A folder with a lock server and whatever tests are written into it."""

    folder: Path

    def write(self, name: str, text: str) -> None:
        path = self.folder / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text, "utf-8")

    def pytest(self, *words: str) -> tuple[int, str]:
        words = ("-p", "demi.pytest_plugin", *words)
        done = run_demi(words, self.folder, ENVIRONMENT, module="pytest")
        assert "INTERNALERROR" not in done.stdout + done.stderr, done.stdout + done.stderr
        return done.returncode, done.stdout + done.stderr

    def traces(self, folder: str = "traces") -> list[str]:
        return sorted(path.name for path in (self.folder / folder).glob("*.jsonl"))


@pytest.fixture
def project(tmp_path: Path) -> Project:
    shutil.copy(ROOT / "examples/lock.py", tmp_path / "lock.py")
    (tmp_path / "pyproject.toml").write_text("[tool.pytest.ini_options]\n", "utf-8")
    return Project(tmp_path)


HUNT = """import demi

@demi.test(target="lock.py", runs=50)
def test_lock():
    pass
"""
REPLAYS = """import pytest

@pytest.mark.demi_traces("traces", target="lock.py")
def test_recorded():
    pass
"""


@pytest.mark.slow
def test_pytest_starts_although_only_todays_modules_can_be_imported(project: Project) -> None:
    project.write("test_old.py", "def test_old():\n    import demi.errors\n")
    code, said = project.pytest()
    assert code == 1
    assert "ModuleNotFoundError: No module named 'demi.errors'" in said
    assert "1 failed" in said


@pytest.mark.slow
def test_a_failing_test_shows_the_sequence_its_trace_replays_and_corrected_code_passes(
    project: Project,
) -> None:
    project.write("test_hunt.py", HUNT)
    code, said = project.pytest()
    assert code == 1
    assert "VIOLATED both hold the lock" in said and "MutualExclusion  (seed 2, step " in said
    assert re.search(r"minimized 11 -> 7 events \(2 inputs or faults\)", said)
    section = said.split("- demi -", 1)[1]
    assert "    3 ◀─────────acquire#1─────────┤         holder" in section
    assert "▌   7 ├─────────granted#1─────────▶" in section
    saved = [name for name in project.traces() if name.endswith(".min.jsonl")]
    assert len(saved) == 1
    assert f"next      demi view traces/{saved[0]}" in section
    assert "Traceback" not in said

    project.write("test_replays.py", REPLAYS)
    code, said = project.pytest("test_replays.py", "-v")
    assert code == 1
    assert f"test_recorded[{saved[0].removesuffix('.jsonl')}] FAILED" in said
    assert "VIOLATED MutualExclusion by traces/" in said
    assert "▌   7 ├─────────granted#1─────────▶" in said

    source = (project.folder / "lock.py").read_text("utf-8")
    lost = '            ctx.set_timer("lease", after=10.0)\n'
    assert lost in source
    project.write("lock.py", source.replace(lost, ""))  # leases do not run out any more
    code, said = project.pytest()
    assert (code, "2 passed" in said) == (0, True), said


@pytest.mark.slow
def test_the_example_in_the_documentation(project: Project) -> None:
    shutil.copytree(ROOT / "examples", project.folder / "examples")
    project.write("test_hunt.py", HUNT)
    assert project.pytest("test_hunt.py", "--demi-save", "traces/lock")[0] == 1
    code, said = project.pytest("examples/test_lock.py", "-v")
    assert (code, "6 passed" in said) == (0, True), said


@pytest.mark.slow
def test_options_win_over_the_test_and_the_profile_over_the_file(project: Project) -> None:
    project.write("test_hunt.py", HUNT)
    code, said = project.pytest("--demi-runs", "2")
    assert code == 0
    assert re.search(r"demi: test_hunt\.py::test_lock: 2 runs, \d+\.\d inputs per run", said), said
    code, said = project.pytest("--demi-seed", "2", "--demi-runs", "1", "--demi-save", "elsewhere")
    assert code == 1
    assert project.traces() == []
    assert len(project.traces("elsewhere")) == 2
    assert "seed 2" in said
    project.write(
        "pyproject.toml",
        "[tool.pytest.ini_options]\n[tool.demi]\nseed = 2\n[tool.demi.profiles.ci]\nseed = 0\n"
        "steps = 3\n",
    )
    assert project.pytest()[0] == 1
    assert project.pytest("--demi-profile", "ci")[0] == 5  # Three steps exercise nothing.
    code, said = project.pytest("--demi-profile", "cj")
    assert code == 1
    assert "no profile 'cj'" in said
    assert "known: ci" in said


@pytest.mark.slow
def test_a_seed_that_failed_anywhere_is_tried_first(project: Project) -> None:
    project.write("test_hunt.py", HUNT.replace("runs=50", "runs=1"))
    first = run_demi(["fuzz", "lock.py", "--seed", "2", "-n", "1"], project.folder, ENVIRONMENT)
    code, said = project.pytest()
    assert code == 1
    assert re.search(r"\(seed 2, step \d+ of \d+", first.stdout)[0] in said
    assert "\nknown     finding 1, seen 2 times\n" in said
    assert project.pytest("--demi-seed", "0")[0] == 0, "a given seed means its runs and no others"


@pytest.mark.slow
def test_a_target_object_and_invariants_of_the_test_itself(project: Project) -> None:
    project.write(
        "test_own.py",
        """import demi
from lock import TARGET
from demi.core.invariant import Detail, StateInvariant

@demi.test(target=TARGET, runs=30, strategy="random")
def test_never_held(tmp_path):
    assert tmp_path.is_dir()
    held = lambda view: Detail(("server",), "held") if view.state(0)["holder"] else None
    return [StateInvariant("NeverHeld", "nobody gets it", held)]
""",
    )
    code, said = project.pytest()
    assert code == 1
    assert "VIOLATED held" in said
    assert "minimized" in said
    assert "-> 2 events (1 input or fault)" in said
    assert "--target test_own.py:TARGET" in said.replace("\\\n", "").replace("  ", "")


@pytest.mark.slow
def test_a_run_driven_by_hand(project: Project) -> None:
    project.write(
        "test_hand.py",
        """import pytest
from demi.core.errors import UsageError

def test_both_hold_it(demi_world):
    world = demi_world("lock.py")
    world.take("ext:work(a)#1", "ext:work(b)#1", "a>server:acquire#1", "server!lease#1")
    world.take("b>server:acquire#1", "server>a:granted#1")
    with pytest.raises(UsageError, match="did you mean 'server>b:granted#1'"):
        world.take("server>b:granted#2")
    assert world.violation is None
    world.take("server>b:granted#1")
    assert world.violation == "MutualExclusion"
    assert len(world.trace) == 7
    with pytest.raises(UsageError, match="the run has ended"):
        world.take("a!done#1")

def test_settings(demi_world):
    assert demi_world("lock.py", settings={"timers": "ordered"}).trace.header.config == {"timers": "ordered"}
    with pytest.raises(Exception, match="no setting 'timer'"):
        demi_world("lock.py", timer="free")
""",
    )
    code, said = project.pytest()
    assert (code, "2 passed" in said) == (0, True), said


ASYNC_AND_UNITTEST = """
import asyncio, unittest
import demi
from demi import Detail, StateInvariant

async def never(view):
    await asyncio.sleep(0)
    return [StateInvariant("Never", "nobody may hold it", lambda view: Detail((), "held"))]

@demi.test(target="lock.py", runs=1)
async def test_async():
    await asyncio.sleep(0)

@demi.test(target="lock.py", runs=1)
async def test_async_invariants():
    return await never(None)

class TestLock(unittest.TestCase):
    @demi.test(target="lock.py", runs=1, settings={"timers": "ordered"}, max_time=60)
    def test_it(self):
        self.assertTrue(True)
"""


@pytest.mark.slow
def test_async_tests_and_methods_of_unittest_search_too(project: Project) -> None:
    project.write("test_it.py", ASYNC_AND_UNITTEST)
    code, said = project.pytest()
    assert code == 1
    assert "1 failed, 2 passed" in said
    assert "id        Never" in said


POLLS = """import demi

class Polls(demi.Node):
    def on_start(self, ctx): ctx.set_timer("look", 1.0)
    on_timer = lambda self, ctx, name: self.on_start(ctx)

target = demi.actors("polls", {"a": Polls, "b": Polls}, steps=30)

@target.quiescence
def rests(view): pass

@demi.test(target=target, runs=10)
def test(): pass
"""
CANNOT_FAIL = {
    "rest": (
        POLLS,
        "tests nothing: no invariant was checked, because the system never becomes quiescent",
    ),
    "file": (HUNT.replace("lock.py", "lok.py"), "no file lok.py"),
    "strategy": (HUNT.replace("runs=50", "strategy='pcd'"), "did you mean 'pct'"),
    "runs": (HUNT.replace("runs=50", "runs=0"), "nothing ran"),
    "result": (HUNT + "    return 3\n", "returned a int, not a list of invariants"),
    "trace": (REPLAYS, "no trace file was found"),
    "folder": (REPLAYS.replace('("traces", target="lock.py")', ""), "needs a directory of traces"),
}


@pytest.mark.slow
def test_a_test_that_could_not_fail_fails(project: Project) -> None:
    for name, (text, _) in CANNOT_FAIL.items():
        project.write(f"test_{name}.py", text)
    code, said = project.pytest("--continue-on-collection-errors")
    assert code == 1
    ends = said[said.index("short test summary info") :]
    for name, (_, expected) in CANNOT_FAIL.items():
        assert expected in said
        assert f" test_{name}.py" in ends, f"{name}: {said}"
    assert "Traceback" not in said


def test_a_damaged_trace_is_a_failure_with_its_place(project: Project) -> None:
    project.write("traces/a.jsonl", '{"demi":"trace","version":2}\n')
    project.write("test_it.py", REPLAYS)
    code, said = project.pytest()
    assert code == 1
    assert "a.jsonl:1" in said


@pytest.mark.slow
def test_unused_it_costs_next_to_nothing() -> None:
    # The recorder of executed modules imports mmap beside demi.
    probe = (
        "import mmap, sys, pytest; before = set(sys.modules); import demi.pytest_plugin;"
        "print(*sorted(set(sys.modules) - before))"
    )
    done = subprocess.run(
        [sys.executable, "-c", probe], cwd=ROOT, capture_output=True, text=True, check=True
    )
    assert done.stdout.split() == [
        "demi",
        "demi.core",
        "demi.core.race_arguments",
        "demi.pytest_plugin",
    ]


def test_it_is_installed_with_demi() -> None:
    project = tomllib.loads((ROOT / "pyproject.toml").read_text("utf-8"))["project"]
    assert project["entry-points"]["pytest11"] == {"demi": "demi.pytest_plugin"}


DRAWN = """import demi
from hypothesis import given, settings, strategies as st

timers = st.sampled_from(["ordered", "free"])

@given(timers=timers)
@settings(max_examples=3, deadline=None)
@demi.test(target="lock.py", runs=3)
def test_above(timers):
    pass

@demi.test(target="lock.py", runs=3)
@given(timers=timers)
@settings(max_examples=3, deadline=None)
def test_below(timers):
    pass
"""


@pytest.mark.slow
def test_hypothesis_draws_the_settings_of_a_hunt(project: Project) -> None:
    project.write("test_drawn.py", DRAWN)
    code, said = project.pytest("test_drawn.py", "-p", "hypothesispytest")
    assert (code, "2 failed" in said) == (1, True), said
    assert said.count("VIOLATED ") >= 2
    assert re.findall(r"timers='(\w+)'", said)[:2] == ["free", "free"]


@pytest.mark.slow
def test_a_trace_is_recorded_again_where_the_code_changed_and_the_bug_did_not(
    project: Project,
) -> None:
    project.write("test_hunt.py", HUNT)
    assert project.pytest("test_hunt.py")[0] == 1
    project.write("test_replays.py", REPLAYS.replace('"lock.py"', '"lock.py", expect="violated"'))
    assert project.pytest("test_replays.py")[0] == 0
    source = (project.folder / "lock.py").read_text("utf-8")
    more = source.replace("self.holds = False", "self.holds, self.more = False, 1")
    project.write("lock.py", more)  # one more field is no other run
    assert project.pytest("test_replays.py")[0] == 0
    work = '            ctx.set_timer("done", after=1.0)\n'
    assert work in more
    project.write("lock.py", more.replace(work, work + work.replace("done", "tired")))
    code, said = project.pytest("test_replays.py")
    assert (code, "the trace does not reproduce" in said) == (1, True), said
    assert project.pytest("test_replays.py", "--demi-update")[0] == 0
    assert project.pytest("test_replays.py")[0] == 0


@pytest.mark.slow
def test_a_trace_of_which_little_can_still_happen_fails(project: Project) -> None:
    """It says nothing of code in which messages have other names; that is no reason to be content."""
    project.write("test_hunt.py", HUNT)
    assert project.pytest("test_hunt.py")[0] == 1
    (small,) = (name for name in project.traces() if name.endswith(".min.jsonl"))
    project.write("test_replays.py", REPLAYS)
    project.write(
        "test_function.py",
        f"import demi, lock\ndef test(): demi.replay('traces/{small}', lock.TARGET, lenient=True)\n",
    )
    source = (project.folder / "lock.py").read_text("utf-8")
    project.write("lock.py", source.replace('"acquire"', '"lock it"'))
    code, said = project.pytest("test_replays.py", "test_function.py")
    assert (code, "2 failed" in said) == (1, True), said
    assert f"{small}: still there: the violation still occurs when its inputs run" in said, said
    assert "NothingTested: only 2 of 7 events could happen" in said


@pytest.mark.slow
def test_a_trace_with_other_settings_than_the_defaults_says_which_were_used(
    project: Project,
) -> None:
    project.write("test_hunt.py", HUNT)
    assert project.pytest("test_hunt.py")[0] == 1
    source = (project.folder / "lock.py").read_text("utf-8")
    project.write(
        "lock.py", source.replace('defaults={"timers": "free"}', 'defaults={"timers": "ordered"}')
    )
    project.write("test_replays.py", REPLAYS)
    code, said = project.pytest("test_replays.py")
    assert code == 1 and "this test uses the trace's recorded timers=free" in said, said
    assert "--lenient --set timers=ordered" in said
