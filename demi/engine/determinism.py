"""One schedule of a target in several processes, each of which differs in one thing that must not matter.

*Which* process differs says why.  Two equal processes that differ point at time, entropy
or addresses; another threshold of the garbage collector at finalizers; another hash seed at the order of
a set.  Lines of the target that may be the cause are then listed from its source: a suspicion, no proof.

Each process makes its own run from the seed, replays it in place and leaves the trace in a file.  Not
here: what is printed about it (`commands/targets.py`).
"""

from __future__ import annotations

import ast
import gc
import inspect
import json
import os
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator, Sequence
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Any

from demi.core.errors import (
    DemiError,
    DivergenceError,
    ExitCode,
    TargetError,
    raised_at,
    raised_by_user,
)
from demi.core.events import Kind, Program
from demi.core.target import Profile, Target, as_target
from demi.engine.project import Project, make_subject, parse_sets, setting_options
from demi.interpose.python.sandbox import allow, allowed

if TYPE_CHECKING:
    from demi.core.world import World
    from demi.scheduler.replay import Divergence
    from demi.trace.model import Trace


SHOWN_MAX = 6  # more would not be read
_CALLS = {
    "time.time", "time.time_ns", "time.monotonic", "time.perf_counter", "datetime.now",
    "datetime.utcnow", "datetime.datetime.now", "os.urandom", "uuid.uuid1", "uuid.uuid4", "id", "hash",
    "os.getpid", "secrets.token_hex", "secrets.token_bytes", "next",
}  # fmt: skip
_CONTAINERS = {"list", "dict", "set", "deque", "defaultdict", "Counter", "OrderedDict", "bytearray"}
_CHANGES = {
    "append", "extend", "insert", "add", "update", "setdefault", "pop", "popleft", "popitem", "appendleft",
    "remove", "discard", "clear",
}  # fmt: skip
_WHY = {
    "next": "uses a counter or iterator that is kept between runs?",
    "hash": "differs with the hash seed",
}


def suspects(target: Target) -> list[str]:
    """`file.py:12: calls time.time()`, in the modules that the target's code comes from."""
    found: list[str] = []
    for path in _files(target):
        try:
            tree = ast.parse(path.read_text("utf-8"), str(path))
        except (OSError, SyntaxError, ValueError):
            continue
        shown = os.path.relpath(path)
        lines = sorted({*_faults(tree), *_kept(tree)})
        found += [f"{shown}:{line}: {why}" for line, why in lines]
    return found[:SHOWN_MAX]


def _files(target: Target) -> list[Path]:
    """The files that hold the target or make it, then those of their packages."""
    modules = {
        Path(file).resolve(): module
        for module in list(sys.modules.values())
        if isinstance(file := getattr(module, "__file__", None), str) and file.endswith(".py")
    }
    made = inspect.getsourcefile(inspect.unwrap(target.make))
    homes = {
        file
        for file, module in modules.items()
        if any(_makes(one, target) for one in vars(module).values())
    }
    homes |= {Path(made).resolve()} if made else set()
    packages = {file.parent for file in homes if (file.parent / "__init__.py").is_file()}
    near = {file for file in modules if any(file.is_relative_to(one) for one in packages)}
    return [*sorted(homes), *sorted(near - homes)]


def _makes(one: object, target: Target) -> bool:
    """Is it this target, or its builder?  (A builder gives a new object each time.)"""
    found = as_target(one) if hasattr(type(one), "__demi_target__") else one
    return isinstance(found, Target) and found.make == target.make


def _faults(tree: ast.AST) -> Iterator[tuple[int, str]]:
    for node in ast.walk(tree):
        if isinstance(node, ast.Call):
            name = (
                ast.unparse(node.func) if isinstance(node.func, (ast.Name, ast.Attribute)) else ""
            )
            if name in _CALLS or (name.startswith("random.") and name != "random.Random"):
                yield node.lineno, f"calls {name}()" + (f": {_WHY[name]}" if name in _WHY else "")
            elif name in ("list", "tuple", "next", "iter", "enumerate") and node.args:
                yield from _set(node.args[0])
        elif isinstance(node, (ast.For, ast.comprehension)):
            yield from _set(node.iter)


def _set(node: ast.expr) -> Iterator[tuple[int, str]]:
    made = isinstance(node, ast.Call) and ast.unparse(node.func) in ("set", "frozenset")
    if made or isinstance(node, (ast.Set, ast.SetComp)):
        yield node.lineno, "iterates over a set, whose order depends on hashes"


def _kept(tree: ast.Module) -> Iterator[tuple[int, str]]:
    """Functions that change what a module or class keeps: the next run finds it changed."""
    names = {
        target.id
        for node in tree.body
        if isinstance(node, (ast.Assign, ast.AnnAssign)) and _container(node.value)
        for target in (node.targets if isinstance(node, ast.Assign) else [node.target])
        if isinstance(target, ast.Name)
    }
    classes = {node.name for node in tree.body if isinstance(node, ast.ClassDef)}
    for function in ast.walk(tree):
        if isinstance(function, (ast.FunctionDef, ast.AsyncFunctionDef)):
            for node in ast.walk(function):
                for line, name in _changed(node, names, classes):
                    yield line, f"changes {name}, which is kept between runs"


def _container(value: ast.expr | None) -> bool:
    if isinstance(value, ast.Call):
        return ast.unparse(value.func).rsplit(".", 1)[-1] in _CONTAINERS
    return isinstance(value, (ast.List, ast.Dict, ast.Set, ast.ListComp, ast.DictComp, ast.SetComp))


def _changed(node: ast.AST, names: set[str], classes: set[str]) -> Iterator[tuple[int, str]]:
    if isinstance(node, ast.Global):
        yield from ((node.lineno, name) for name in node.names)
    elif isinstance(node, ast.Call) and isinstance(node.func, ast.Attribute):
        owner = node.func.value
        if isinstance(owner, ast.Name) and owner.id in names and node.func.attr in _CHANGES:
            yield node.lineno, owner.id
    elif isinstance(node, (ast.Assign, ast.AugAssign, ast.Delete)):
        for target in [node.target] if isinstance(node, ast.AugAssign) else node.targets:
            if not isinstance(target, (ast.Subscript, ast.Attribute)):
                continue
            home = target.value.id if isinstance(target.value, ast.Name) else ""
            if isinstance(target, ast.Attribute) and home in classes:
                yield node.lineno, f"{home}.{target.attr}"
            elif isinstance(target, ast.Subscript) and home in names:
                yield node.lineno, home


STILL_MAX = 120.0  # seconds in which a process does nothing; then it hangs
CPU_MAX = 300.0  # seconds that demi itself computes in one; even large servers need fewer
ORDER = "the order of a set or of hash()"
COLLECTOR = "the garbage collector: __del__, weak references, or caches that it clears"
OUTSIDE = "time, entropy, id() or addresses, files, or threads: two equal processes differ"
INSIDE = "state that one run leaves to the next: a module, a class attribute, a cache, a file"


@dataclass(frozen=True, slots=True)
class ProcessVariant:
    """How a process runs.  hash_seed: its PYTHONHASHSEED.  threshold: of the collector, 0 is off.

    cause: what a difference from the first process then points at.
    """

    hash_seed: int
    threshold: int
    cause: str

    @property
    def text(self) -> str:
        """`hash seed 1, collector 700`."""
        return f"hash seed {self.hash_seed}, collector {self.threshold or 'off'}"


@dataclass(frozen=True, slots=True)
class Schedule:
    """What every process runs.  seed: where to look for it, see `first_program`."""

    spec: str
    bug: str
    sets: tuple[str, ...]
    seed: int
    steps: int
    profile: str = ""

    @property
    def words(self) -> list[str]:
        """The target and its settings on a command line."""
        return [self.spec, *setting_options(self.bug, self.sets)]


@dataclass(frozen=True, slots=True)
class Mismatch:
    """Two records that should be one.  setting: the process that differs; None within one process.

    call: the first system call that differs, of programs that run as processes.
    """

    divergence: Divergence
    cause: str
    trace: Trace
    setting: ProcessVariant | None
    call: str = ""


def settings(hash_seeds: int, pinned: str = "") -> list[ProcessVariant]:
    """The processes: the first one, its double, one with an eager collector, then other hash seeds.

    pinned: the one hash seed that the target runs under, if it says so; then there are no others.
    """
    seed = int(pinned or 0)
    others = [
        ProcessVariant(other, (700, 0, 50)[other % 3], ORDER) for other in range(1, hash_seeds)
    ]
    first = [
        ProcessVariant(seed, 700, ""),
        ProcessVariant(seed, 700, OUTSIDE),
        ProcessVariant(seed, 1, COLLECTOR),
    ]
    return first if pinned else [*first, *others]


def compare(
    schedule: Schedule, processes: Sequence[ProcessVariant], tell: Callable[[int], None]
) -> tuple[Trace, Mismatch | None]:
    """(the run, the first difference).  Raises what a process raised."""
    from demi.scheduler.replay import first_divergence

    first: Trace | None = None
    for number, setting in enumerate(processes):
        tell(number)
        trace, inside, call = run_elsewhere(schedule, setting)
        if inside is not None:
            cause = INSIDE if number or _same_again(schedule, processes[1:2], trace) else OUTSIDE
            return trace, Mismatch(inside, cause, trace, None, call)
        if first is None:
            first = trace
            continue
        found = first_divergence(first, trace)
        if found is not None:
            return first, Mismatch(found, setting.cause, first, setting)
    assert first is not None
    return first, None


def _same_again(schedule: Schedule, double: Sequence[ProcessVariant], trace: Trace) -> bool:
    """Does an equal process at least begin with the same run?"""
    from demi.scheduler.replay import first_divergence

    return all(first_divergence(trace, run_elsewhere(schedule, one)[0]) is None for one in double)


def run_elsewhere(
    schedule: Schedule, setting: ProcessVariant
) -> tuple[Trace, Divergence | None, str]:
    """The run in a process of its own, how its replay there differed, and the system call that did.

    Raises DemiError.
    """
    from demi.scheduler.replay import Divergence
    from demi.trace.codec import load

    environment = {**os.environ, "PYTHONHASHSEED": str(setting.hash_seed), "NO_COLOR": "1"}
    with tempfile.TemporaryDirectory(prefix="demi-check-") as folder:
        order = {
            **asdict(schedule), "threshold": setting.threshold, "folder": folder, "escapes": allowed()
        }  # fmt: skip
        process = subprocess.Popen(
            [sys.executable, "-m", "demi.engine.determinism"], env=environment, text=True,
            stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.PIPE,
        )  # fmt: skip
        with process:
            errors = _errors(process, json.dumps(order), schedule.spec)
        written = Path(folder) / "answer.json"
        if not written.is_file():
            last = (errors.strip().splitlines() or ["no output"])[-1]
            raise TargetError(
                f"the process died with exit code {process.returncode}: {last}"[:300],
                where=schedule.spec,
                remedy="run the target's code by itself",
            )
        answer: dict[str, Any] = json.loads(written.read_text("utf-8"))
        if "what" in answer:
            kind = DivergenceError if answer["exit"] == ExitCode.DIVERGED else TargetError
            raise kind(answer["what"], where=answer["where"], remedy=answer["remedy"])
        found = answer["divergence"]
        trace = load(Path(folder) / "trace.jsonl")
        return trace, Divergence(**found) if found else None, answer["call"]


def _errors(process: subprocess.Popen[str], order: str, target: str) -> str:
    """What a process has written to its standard error when it is over.

    It may take as long as it needs on a busy machine.  Raises TargetError, and ends it, when it hangs.
    """
    import psutil  # here, as every start of `demi` imports this module

    alive, moved, before = psutil.Process(process.pid), time.monotonic(), 0.0
    given: str | None = order
    while True:
        try:
            return process.communicate(given, timeout=1)[1]
        except subprocess.TimeoutExpired:
            given = None  # it has that now
            used = sum(alive.cpu_times()[:2])  # of demi; programs that it intercepts have their own
            if used >= before + 0.1:
                moved, before = time.monotonic(), used
            still = time.monotonic() - moved > STILL_MAX
            if still or used > CPU_MAX:
                process.kill()
                did = (
                    f"did nothing for {STILL_MAX:.0f} s" if still else f"computed for {used:.0f} s"
                )
                raise TargetError(
                    f"a process {did} and did not end",
                    where=target,
                    remedy="fewer --steps; does a handler loop or block?",
                ) from None
        except BaseException:
            process.kill()
            raise


SEED = 1  # where a check begins that was given none; a fixed one makes the check itself repeatable
SEEDS_MAX = 20  # a target without inputs gets a schedule without any


def first_program(profile: Profile, names: Sequence[str], seed: int) -> tuple[int, Program]:
    """A seed, and the program that it draws.

    `seed` itself if that draws an input.  SEED, which nobody chose, stands for the one that draws the most of
    the next few: one message says little about a target, and faults alone say nothing.
    """
    from demi.fuzzer.plan import generate

    found, most = (seed, generate(profile, names, seed)), 0
    for candidate in range(seed, seed + SEEDS_MAX):
        program = generate(profile, names, candidate)
        inputs = sum(one.kind == Kind.INJECT for one in program.externals())
        if inputs > most:
            found, most = (candidate, program), inputs
        if most and seed != SEED:
            break
    return found


def perform(order: dict[str, Any]) -> dict[str, Any]:
    """The work of such a process; writes the trace and returns what is to be told."""
    from demi.scheduler.execute import execute
    from demi.scheduler.replay import check_determinism
    from demi.scheduler.strategies.base import make_strategy
    from demi.trace.codec import save

    gc.set_threshold(order["threshold"])
    allow(order["escapes"])
    project = Project(order["profile"], ensure_hash_seed=lambda seed: None)  # the parent chose it
    try:
        loaded = project.load(order["spec"])
        target = loaded.target
        config = project.configure(loaded, order["bug"], parse_sets(target, order["sets"]))
        subject = make_subject(target, config)
        profile = target.profile(config)
        seed, program = first_program(profile, subject.world.names, order["seed"])
        strategy = make_strategy(profile.strategy, profile)
        steps = min(profile.steps, order["steps"])
        trace, divergence = check_determinism(subject, strategy, program, seed, steps)
        save(trace, Path(order["folder"]) / "trace.jsonl")
        call = ""
        if divergence is not None:
            length = divergence.step + 1
            call = _first_call(
                subject.world,
                lambda: execute(subject, strategy, seed, program=program, steps=length),
            )
        subject.world.close()
    except DemiError as error:
        return {
            "what": error.what, "where": error.where, "remedy": error.remedy,
            "exit": int(error.exit_code),
        }  # fmt: skip
    except Exception as error:
        if not raised_by_user(error):
            raise
        return {
            "what": f"the target fails: {error}{raised_at(error)}"[:400],
            "where": order["spec"], "remedy": "correct the target's code",
            "exit": int(ExitCode.USAGE),
        }  # fmt: skip
    return {"divergence": asdict(divergence) if divergence else None, "call": call}


def _first_call(world: World, run: Callable[[], object]) -> str:
    """The first system call that differs in two runs; empty where no processes are intercepted."""
    from demi.interpose.processes.supervisor import first_difference
    from demi.interpose.processes.world import processes  # slow to import

    held = processes(world)
    return "" if held is None else first_difference(held.kernel, run)


if __name__ == "__main__":
    asked = json.load(sys.stdin)
    answer_path = Path(asked["folder"]) / "answer.json"
    text = json.dumps(perform(asked))
    answer_path.write_text(text, "utf-8")
