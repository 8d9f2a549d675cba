"""`demi bisect`: the version with which an answer changes, over releases and commits that the test makes."""

from __future__ import annotations

import itertools
import re
import subprocess
import zipfile
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from demi.engine.rechecking.bisect import CodeChange, change_between

from .conftest import ROOT, Demi

SETTING = ('"forgetful": False', '"forgetful": "rules" and __import__("rules").FORGETFUL')


def test_the_change_is_found_whichever_versions_are_silent() -> None:
    """All ways in which up to three of seven versions say nothing, and all places of the change."""
    count = 7
    for change in range(1, count):
        for many in range(4):
            for silent in itertools.combinations(range(1, count - 1), many):
                asked: list[int] = []

                def fails(
                    at: int, change: int = change, silent: tuple[int, ...] = silent
                ) -> bool | None:
                    asked.append(at)  # noqa: B023 - called in this round only
                    return None if at in silent else at < change

                found = change_between(count, fails)
                before = max(at for at in range(change) if at not in silent)
                after = min(at for at in range(change, count) if at not in silent)
                assert found == CodeChange(before, after)


@pytest.mark.parametrize("silent", [0, 1, 5, 20])
def test_old_versions_that_say_nothing_cost_few_questions(silent: int) -> None:
    asked = set()

    def fails(at: int) -> bool | None:
        asked.add(at)
        return None if at < silent else at < 25

    assert change_between(34, fails) == CodeChange(24, 25)
    assert len(asked) <= 12


def test_ends_that_agree_are_no_change() -> None:
    assert change_between(9, lambda at: True) is True
    assert change_between(9, lambda at: False) is False
    assert change_between(9, lambda at: None) is None
    assert change_between(1, lambda at: True) is None


def release(folder: Path, version: str, text: str) -> None:
    """A wheel of the package `rules`, which is one module."""
    name = f"rules-{version}"
    with zipfile.ZipFile(folder / f"{name}-py3-none-any.whl", "w") as wheel:
        files = {
            "rules.py": text,
            f"{name}.dist-info/METADATA": f"Metadata-Version: 2.1\nName: rules\nVersion: {version}\n",
            f"{name}.dist-info/WHEEL": "Wheel-Version: 1.0\nRoot-Is-Purelib: true\nTag: py3-none-any\n",
        }
        record = f"{name}.dist-info/RECORD"
        files[record] = "".join(f"{file},,\n" for file in (*files, record))
        for file, content in files.items():
            wheel.writestr(file, content)


@pytest.fixture
def releases(demi: Demi) -> dict[str, str]:
    """Releases 1.0 to 1.5 of `rules`; those from 1.4 on are corrected, and 1.2 cannot be imported."""
    folder = demi.folder / "wheels"
    folder.mkdir()
    for minor in range(6):
        text = f"FORGETFUL = {minor < 4}\n" if minor != 2 else "raise ImportError('damaged')\n"
        release(folder, f"1.{minor}", text)
    return {"PIP_NO_INDEX": "1", "PIP_FIND_LINKS": str(folder)}


def trace_of_the_bug(demi: Demi) -> str:
    """A minimized trace; afterwards the setting is what the code says."""
    assert demi("fuzz", "toy.py", "--bug", "forgetful", "--seed", 1, "-j", 1).code == 1
    small = next(path for path in demi.traces() if path.name.endswith(".min.jsonl"))
    small.write_text(small.read_text("utf-8").replace('"forgetful":true,', "", 1), "utf-8")
    toy = demi.folder / "toy.py"
    toy.write_text(toy.read_text("utf-8").replace(*SETTING, 1), "utf-8")
    return f"traces/{small.name}"


@pytest.mark.needs("install")
def test_releases(demi: Demi, releases: dict[str, str]) -> None:
    trace = trace_of_the_bug(demi)
    demi.write("rules.py", "FORGETFUL = True\n")  # the checkout of the package, which is no release
    words = ("bisect", trace, "--target", "toy.py", "--releases", "rules")
    with ThreadPoolExecutor() as pool:  # two bisections install the same releases
        done, other = pool.map(lambda _: demi(*words, "--json", **releases), range(2))
    # Which progress lines appear depends on the clock.
    first, second = (re.sub(r"bisect: testing .*\n", "", result.text) for result in (done, other))
    assert first == second
    summary = done.last("summary")
    assert done.code == 0, done.text
    assert (summary["verdict"], summary["version"]) == ("corrected", "1.4")
    assert summary["tried"] == {"1.0": True, "1.2": None, "1.3": True, "1.4": False, "1.5": False}
    kept = sorted(path.name.split("-")[1] for path in (demi.folder / ".demi/releases").iterdir())
    assert kept == sorted(summary["tried"])

    worse = demi(*words, "--between", "1.0..1.3", **releases)
    assert worse.code == 5
    said = "1.0 and 1.3 both fail, so the violation is at least as old as 1.0"
    assert said in " ".join(worse.out.split())
    assert (
        demi(*words, "--between", "1.3..", "--json", **releases).last("summary")["version"] == "1.4"
    )
    silent = demi(*words, "--between", "1.2..1.3", **releases)
    assert "only 1.3 could be tested" in silent.out
    assert demi(*words, "--between", "1.0..1.9", **releases).code == 2
    assert demi("bisect", trace, "--target", "toy.py", "--releases", "rulez", **releases).code == 2


def git(folder: Path, *words: str) -> str:
    own = ("-c", "user.name=t", "-c", "user.email=t@example.org", "-c", "commit.gpgsign=false")
    done = subprocess.run(
        ["git", *own, *words], cwd=folder, capture_output=True, text=True, check=True
    )
    return done.stdout.strip()


@pytest.mark.slow
def test_versions_that_cannot_answer(demi: Demi, recorded: Path) -> None:
    git(demi.folder, "init", "-q")
    git(demi.folder, "add", "toy.py")
    git(demi.folder, "commit", "-q", "-m", "the only one")
    words = ("bisect", recorded.name, "--commits", "--target")
    build = demi.here(*words, "toy.py", "--build", "echo all is well && make-it")
    assert build.code == 5
    assert "make-it: not found" in build.out
    absent = demi(*words, "toys.py")
    assert absent.code == 5
    assert "no version could be tested" in absent.out
    assert "known: toy.py" in absent.out
    assert demi.here("bisect", recorded.name, "--commits").code == 2, "the trace names no target"


@pytest.mark.needs("install")
def test_commits(demi: Demi) -> None:
    trace = trace_of_the_bug(demi)
    git(demi.folder, "init", "-q")
    shas = []
    for number in range(6):
        text = f"FORGETFUL = {number >= 4}\n" if number != 3 else "raise ImportError\n"
        demi.write("rules.py", text + f"# {number}\n")
        git(demi.folder, "add", "rules.py", *(["toy.py"] if number == 3 else []))
        git(demi.folder, "commit", "-q", "-m", str(number))
        shas.append(git(demi.folder, "rev-parse", "--short", "HEAD"))
    demi.write("rules.py", "a change that is not committed\n")
    build = "--build", "mkdir built"  # It fails where the build of another commit is left.
    done = demi("bisect", trace, "--target", "toy.py", "--commits", *build, "--json")
    summary = done.last("summary")
    assert done.code == 0, done.text
    assert (summary["verdict"], summary["version"]) == ("appeared", shas[4])
    assert summary["unclear"] == [shas[3]]
    assert (demi.folder / "rules.py").read_text() == "a change that is not committed\n"
    assert git(demi.folder, "worktree", "list").count("\n") == 0
    ends = f"{shas[0]}..{shas[2]}"
    words = ("bisect", trace, "--target", "toy.py", "--commits")
    demi.write("pyproject.toml", '[tool.demi.targets.toy]\npath = "toy.py"\n')
    named = demi("bisect", trace, "--commits", "--json")
    assert named.last("summary")["version"] == shas[4], "the commits do not know this name"
    good = demi(*words, "--between", ends)
    assert good.code == 5
    assert f"neither {shas[0]} nor {shas[2]} fails" in good.out

    git(demi.folder, "restore", "rules.py")
    toy = (demi.folder / "toy.py").read_text("utf-8")
    demi.write("toy.py", toy.replace('Server(config["forgetful"])', "Server(False)"))
    git(demi.folder, "commit", "-q", "-a", "-m", "the target itself is mended")
    demi.write("toy.py", toy)
    mended = git(demi.folder, "rev-parse", "--short", "HEAD")
    whole = ("bisect", trace, "--target", demi.toy, "--commits", "--between", f"{shas[4]}..")
    assert demi(*whole, "--json").last("summary")["version"] == mended, "a whole path is one, too"


@pytest.mark.needs("install")
def test_the_table_of_pysyncobj_in_the_documentation(demi: Demi) -> None:
    text = (ROOT / "docs" / "findings" / "tests-and-ci.md").read_text("utf-8")
    rows = re.findall(r"^\| \[?#(\d+)\]?\S* \| .* \| (\S+) \| (\S+) \|$", text, re.M)
    assert [row[0] for row in rows] == ["84", "166"]
    for issue, last, first in rows:
        trace = ROOT / "traces" / "pysyncobj" / f"{issue}.min.jsonl"
        done = demi(
            "bisect", trace, "--releases", "pysyncobj", "--between", "0.3.10..0.3.17", "--json"
        )
        if done.code == 2:
            pytest.skip(f"no releases: {done.err}")
        tried = done.last("summary")["tried"]
        assert done.last("summary")["version"] == first
        assert max((version for version, fails in tried.items() if fails)) == last
