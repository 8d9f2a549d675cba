"""Finding targets, refusing the broken ones, and `demi targets`."""

from __future__ import annotations

import pickle
from pathlib import Path

import pytest
from marks import one_in

from demi.core.target import Profile
from demi.engine.loading.loader import load_code
from demi.remote.files import files_of

from .conftest import ROOT, Demi

HEAD = """
import itertools
from toy import TARGET as TOY, Client, make, exclusive
from dataclasses import replace
from demi.core.invariant import StateInvariant
COUNT = itertools.count()
"""
BROKEN = {
    "make": ("TARGET = replace(TOY, make=lambda config: 1 / 0)", "ZeroDivisionError"),
    "constructor": (
        "import toy\nclass Bad(Client):\n    def __init__(self, *a): raise OSError('no disk')\n"
        "toy.Client = Bad\nTARGET = TOY",
        "no disk",
    ),
    "syntax": ("TARGET = = 1", "SyntaxError"),
    "import": ("import nothing_like_this", "nothing_like_this"),
    "exit": ("raise SystemExit(0)", "SystemExit"),
    "attribute": ("SYSTEM = replace(TOY, name='other')", "known: TOY, SYSTEM"),
    "no target": ("TARGET = 3", "is no target but"),
    "profile": (
        "def p(config): raise LookupError('p')\nTARGET = replace(TOY, profile=p)",
        "LookupError in p",
    ),
    "invariant": (
        "def look(view): return view.missing\n"
        "TARGET = replace(TOY, invariants=lambda c: [StateInvariant('A', 'a', look)])",
        "missing",
    ),
    "unknown node": (
        "import toy\nclass Bad(Client):\n"
        "    def on_message(self, ctx, sender, msg): ctx.send('nobody', 1)\n"
        "toy.Client = Bad\nTARGET = TOY",
        "nobody",
    ),
    "mutation": (
        "import toy\nKEPT = []\nclass Bad(Client):\n"
        "    def on_message(self, ctx, sender, msg):\n"
        "        for one in KEPT: one.append(1)\n"
        "        KEPT.append([1]); ctx.send(ctx.name, KEPT[-1])\n"
        "toy.Client = Bad\nTARGET = TOY",
        "changed a message after",
    ),
    "argument": (
        "def p(config): return replace(TOY.profile(config), items=3)\nTARGET = replace(TOY, profile=p)",
        "broken.py:7",
    ),
    "choice": (
        "from demi.core.target import Choice, Profile\ndef make(draw, names, i): return None\n"
        "TARGET = replace(TOY, profile=lambda c: Profile(choices=(Choice('c', 1.0, make),), items=(1, 1)))",
        "broken.py:8",
    ),
    "call": (
        "from demi.core.events import number\ndef p(config): return number(3)\n"
        "TARGET = replace(TOY, profile=p)",
        "p called demi, which raised TypeError",
    ),
}


@pytest.mark.slow
@pytest.mark.parametrize("case", BROKEN)
def test_a_broken_target_ends_with_2_and_says_why(demi: Demi, case: str) -> None:
    code, said = BROKEN[case]
    demi.write("broken.py", HEAD + code)
    done = demi("fuzz", "broken.py", "-n", 200, "-j", 2)
    assert done.code == 2, done.text
    assert said in " ".join(done.err.split())
    assert "demi targets broken.py" not in done.next


@pytest.mark.slow
@pytest.mark.parametrize("workers", [1, 2])
def test_a_raising_invariant_is_the_targets_fault(demi: Demi, workers: int) -> None:
    demi.write("broken.py", HEAD + BROKEN["invariant"][0])
    done = demi("fuzz", "broken.py", "-n", 200, "-j", workers)
    assert done.code == 2
    assert "the target raised AttributeError in look" in " ".join(done.err.split())
    assert "broken.py:7" in done.err


@pytest.mark.slow_after(4)
@pytest.mark.parametrize(
    ("words", "said"),
    [
        (("fuzz", "rafd"), "did you mean 'raft'?"),
        (("targets", "rafd"), "did you mean 'raft'?"),
        (("fuzz", "tot.py"), "no file tot.py remedy did you mean 'toy.py'?"),
        (("fuzz", "toy.py:TARGIT"), "did you mean 'TARGET'?"),
        (("fuzz", "nomodule_x:T"), "No module named 'nomodule_x'"),
        (("fuzz", "toy.py", "--bug", "forgetfull"), "did you mean 'forgetful'?"),
        (("fuzz", "toy.py", "--set", "client=3"), "did you mean 'clients'?"),
        (("fuzz", "toy.py", "--set", "clients=many"), "must be int, not 'many'"),
        (("fuzz", "toy.py", "--set", "clients"), "--set needs KEY=VALUE"),
        (("fuzz", "toy.py", "--strategy", "randum"), "did you mean 'random'?"),
        (("fuzz", "toy.py", "--expect", "MutualExlusion"), "did you mean 'MutualExclusion'?"),
        (("fuzz", "toy.py", "--seed", "-4"), "a whole number from 0"),
        (("fuzz", "toy.py", "--max-time", "soon"), "a time such as 30s"),
        (("fuzz", "toy.py", "--workers", "0"), "a number from 1 to 256"),
        (("fuzz", "toy.py", "--runs", "many"), "--runs"),
        (("fuzz",), "TARGET"),
        (("fuzz", "toy.py", "--bug"), "next demi fuzz --help"),
        (("fuz", "toy.py"), "fuz"),
        (("fuzz", "toy.py", "--nothing"), "--nothing"),
        (("--color", "pink", "targets"), "known: always, auto, never"),
    ],
)
def test_unknown_words_get_the_nearest_match(demi: Demi, words: tuple[str, ...], said: str) -> None:
    done = demi.here(*words)
    assert done.code == 2, done.text
    assert said in " ".join(done.err.split())
    assert done.next or words[1] in ("tot.py", "toy.py:TARGIT", "nomodule_x:T")
    assert not done.out


def test_by_module_from_the_current_folder(demi: Demi) -> None:
    assert demi("fuzz", "toy:TARGET", "--seed", 1, "-n", 5).code == 0


@pytest.mark.slow
def test_the_table(demi: Demi) -> None:
    done = demi("targets")
    assert done.code == 0
    assert "raft" in done.out
    listed = demi.here("targets", "--json").json
    assert {one["name"] for one in listed if one["type"] == "target"} >= {"raft", "pysyncobj"}
    assert all(one["doc"] for one in listed if one["type"] == "target")


@pytest.mark.slow
def test_a_broken_target_is_a_row_of_the_table(demi: Demi) -> None:
    demi.write("broken.py", "1/0")
    demi.write("pyproject.toml", '[tool.demi.targets.mine]\npath = "broken.py:TARGET"\n')
    done = demi("targets")
    assert done.code == 0
    assert "broken.py:TARGET" in done.out and "raft" in done.out
    shown = demi("targets", "mine")
    assert shown.code == 2
    assert "division by zero" in " ".join(shown.err.split())


@pytest.mark.slow
def test_one_target_is_described_without_running_it(demi: Demi) -> None:
    code = "import toy\ntoy.Client.on_message = lambda *arguments: open('ran', 'w')\nTARGET = TOY\n"
    done = demi("--json", "targets", "--no-check", demi.write("noisy.py", HEAD + code))
    described = done.last("target")
    assert (done.code, described["invariants"]) == (0, ["MutualExclusion"])
    assert set(described["bugs"]) == {"forgetful", "fragile"} and "clients" in described["settings"]
    assert not (demi.folder / "ran").exists() and "steps" not in done.last("summary")


NONDETERMINISTIC = {"state left in a module": "next(COUNT)", "hash of a string": "hash(ctx.name)"}


@pytest.mark.slow
@pytest.mark.parametrize("case", one_in(2, NONDETERMINISTIC))
def test_the_check_finds_what_does_not_repeat(demi: Demi, case: str) -> None:
    code = (
        "import toy\nclass Bad(Client):\n    def on_timer(self, ctx, name):\n"
        f"        ctx.send('server', ('x', {NONDETERMINISTIC[case]}))\n"
        "toy.Client = Bad\nTARGET = TOY\n"
    )
    demi.write("shaky.py", HEAD + code)
    done = demi("targets", "shaky.py", PYTHONHASHSEED="1")
    assert done.code == 4, done.text
    assert done.next


@pytest.mark.slow
def test_fuzzing_what_does_not_repeat_says_diverged(demi: Demi) -> None:
    code = HEAD + (
        "import toy\nclass Bad(Client):\n"
        "    def on_message(self, ctx, sender, msg):\n"
        "        if next(COUNT) == 40: raise KeyError('once')\n"
        "        super().on_message(ctx, sender, msg)\n"
        "toy.Client = Bad\nTARGET = TOY\n"
    )
    demi.write("shaky.py", code)
    done = demi("fuzz", "shaky.py", "--seed", 1, "-j", 1)
    assert done.code == 4, done.text
    assert done.next


@pytest.mark.slow
def test_a_target_is_found_by_the_folder_of_its_package(demi: Demi) -> None:
    inner = demi.folder / "mine" / "inner"
    inner.mkdir(parents=True)
    (inner.parent / "__init__.py").write_text("")
    (inner / "__init__.py").write_text("from toy import TARGET\n")
    done = demi("fuzz", "mine/inner", "--bug", "forgetful", "--seed", 1, "-j", 1)
    assert done.code == 1
    for words in done.next:
        assert demi(*words.split()[1:], "--color", "never").code in (0, 1), words
    known = demi("run", ROOT / "targets" / "raft", "--steps", 9)
    assert known.code == 0
    assert known.out.startswith("raft · 4 nodes")
    assert demi.here("targets", "mine/nothing").code == 2


@pytest.mark.slow
def test_a_trace_of_a_file_beside_it_proposes_that_file(demi: Demi) -> None:
    demi("run", "toy.py", "--seed", 1)
    (trace,) = demi.folder.glob("traces/*.jsonl")
    done = demi("replay", trace)
    assert done.code == 2 and done.next[0] == f"demi replay {trace} --target toy.py"
    assert demi(*done.next[0].split()[1:]).code == 0


ACTORS = """import demi
class A(demi.Node):
    def __init__(self): self.n = 0
    def on_message(self, ctx, sender, msg): self.n += 1
target = demi.actors("t", {"a": A})
@target.input
def go(): return "go"
"""


@pytest.mark.slow_after(1)
@pytest.mark.parametrize(
    ("old", "new", "said"),
    [
        ("self, ctx, sender, msg", "self, msg", "def on_message(self, ctx, sender, msg):"),
        ('"a": A}', '"a": A()}', "give the class, {'a': A}"),
        ("A(demi.Node)", "A", "class A(demi.Node):"),
        ("__init__(self)", "__init__(self, size)", "declare it with settings={'size': ...}"),
    ],
)
def test_first_mistakes_are_answered_with_the_line_to_write(
    demi: Demi, old: str, new: str, said: str
) -> None:
    done = demi("fuzz", demi.write("first.py", ACTORS.replace(old, new)), "-n", 1)
    assert done.code == 2 and said in " ".join(done.err.split())


def test_a_client_of_programs_needs_a_function(demi: Demi) -> None:
    target = demi.write("client.py", 'import demi\ntarget = demi.programs("t", {"a": None})\n')
    done = demi("fuzz", target, "-n", 1)
    assert done.code == 2 and "a function that returns immediately" in " ".join(done.err.split())


def test_a_cluster_gets_what_the_target_names(tmp_path: Path) -> None:
    """Its modules, the programs and folders beside it, what these import, and nothing else."""
    for name, text in {
        "helper.py": "",
        "server.py": "import helper",
        "run": "a program",
        "data/deep/rows": "",
        "unnamed.txt": "",
        "thread.py": "import demi\nTARGET = demi.programs('t', {'a': 'server.py:main'})",
        "process.py": "import demi\nTARGET = demi.processes('p', {'a': './run 700'})",
        "process.toml": "[servers.a]\ncommand = 'run 700'\nfolder = 'data'",
    }.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(text)
    sent = {
        spec: sorted(files_of(load_code(spec, tmp_path, spec, spec)))
        for spec in ("thread.py", "process.py", "process.toml")
    }
    assert sent == {
        "thread.py": ["helper.py", "server.py", "thread.py"],
        "process.py": ["process.py", "run"],
        "process.toml": ["data", "data/deep", "data/deep/rows", "process.toml", "run"],
    }


def test_what_a_hunt_on_a_cluster_is_sent_can_be_sent() -> None:
    assert pickle.loads(pickle.dumps(Profile(weights={}))) == Profile(weights={})
