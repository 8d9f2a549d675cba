"""`demi findings` and `demi again`: what hunts found, how people group it, and what of it is still there."""

from __future__ import annotations

import re
from pathlib import Path

import pytest

from demi.core.invariant import Detail, Violation
from demi.engine.rechecking.judgement import (
    Demand,
    LenientReplay,
    OtherOrders,
    RecheckRuns,
    judge_runs,
)
from demi.engine.rechecking.reproduction import Reproduction
from demi.store.findings import STILL

from .conftest import Demi, in_folder

FIXED = ('"" if self.forgetful else', '"" if False else')


@pytest.fixture(scope="module")
def hunted(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A folder in which both bugs of the toy were found."""
    demi = in_folder(tmp_path_factory.mktemp("hunted"))
    for bug in ("forgetful", "fragile"):
        assert demi("fuzz", "toy.py", "--bug", bug, "--seed", 1, "-j", 1).code == 1
    return demi.folder


@pytest.fixture
def demi(hunted: Path, tmp_path: Path) -> Demi:
    """`demi` in a copy of that folder."""
    for file in (path for path in hunted.rglob("*") if path.is_file()):
        copy = tmp_path / file.relative_to(hunted)
        copy.parent.mkdir(parents=True, exist_ok=True)
        copy.write_bytes(file.read_bytes())
    return Demi(tmp_path)


def states(demi: Demi) -> dict[int, str]:
    done = demi.here("--json", "findings")
    assert done.code == 0
    return {one["id"]: one["state"] for one in done.json if one["type"] == "finding"}


def change(demi: Demi, old: str, new: str) -> None:
    toy = demi.folder / "toy.py"
    text = toy.read_text("utf-8")
    assert old in text
    toy.write_text(text.replace(old, new), "utf-8")


@pytest.mark.slow
def test_findings_are_listed_and_shown(demi: Demi) -> None:
    listed = demi.here("findings").out.splitlines()
    assert listed[0].split()[:4] == ["1", "open", "toy", "MutualExclusion"]
    assert listed[1].split()[:4] == ["2", "open", "toy", "crash/KeyError@on_message:70de"]
    shown = demi.here("findings", "show", 1)
    assert shown.out.startswith("VIOLATED c1 and c2 hold the lock\n")
    assert "finding   1: MutualExclusion in toy, 8 events\n" in shown.out
    for command in shown.next:
        assert demi(*command.split()[1:]).code in (0, 1), command


@pytest.mark.slow
def test_a_known_finding_is_not_tried_first(demi: Demi) -> None:
    link = "https://example.org/17"
    assert demi.here("findings", "mark", 1, "--link", link).code == 0
    assert states(demi) == {1: "known", 2: "open"}
    again = demi("fuzz", "toy.py", "--bug", "forgetful", "--json")
    assert "first" not in [one.get("about") for one in again.json]
    same = demi("fuzz", "toy.py", "--bug", "forgetful", "--seed", 1, "-j", 1, "--json")
    assert same.last("violation")["finding"]["link"] == link
    assert demi.here("findings", "mark", 1, "--unknown").code == 0
    assert states(demi) == {1: "open", 2: "open"}


@pytest.mark.slow
def test_merged_findings_are_one_until_they_are_split(demi: Demi) -> None:
    assert demi.here("findings", "merge", 1, 2).code == 0
    assert states(demi) == {1: "open"}
    refused = demi.here("findings", "show", 2)
    assert refused.code == 2
    assert "finding 2 was merged into 1" in refused.err
    sighted = demi("fuzz", "toy.py", "--bug", "fragile", "--seed", 1, "--json")
    assert sighted.last("violation")["finding"]["id"] == 1
    assert demi.here("findings", "split", 2).code == 0
    assert states(demi) == {1: "open", 2: "open"}


@pytest.mark.slow
def test_what_is_forgotten_is_new_again(demi: Demi) -> None:
    assert demi.here("findings", "forget", 1).code == 0
    assert states(demi) == {2: "open"}
    assert len(list((demi.folder / ".demi" / "traces").iterdir())) == 1
    found = demi("fuzz", "toy.py", "--bug", "forgetful", "--seed", 1)
    assert "\nnew       finding 3\n" in found.out, "a number is never given twice"


@pytest.mark.slow_after(1)
@pytest.mark.parametrize(
    ("words", "said"),
    [
        (("shwo", 1), "did you mean 'show'?"),
        (("forget",), "needs the number of a finding"),
        (("list", 1), "does not take the number"),
        (("show", 7), "there is no finding 7"),
        (("merge", 1), "merging needs two findings"),
        (("merge", 1, 1), "merging needs two findings"),
        (("split", 1), "nothing was merged into finding 1"),
        (("--target", "tyo"), "did you mean 'toy'?"),
    ],
)
def test_what_cannot_be_done_is_said(demi: Demi, words: tuple[object, ...], said: str) -> None:
    done = demi.here("findings", *words)
    assert done.code == 2
    assert said in " ".join(done.err.split())
    assert states(demi) == {1: "open", 2: "open"}


def test_what_cannot_be_done_changes_nothing(demi: Demi) -> None:
    for action in ("mark", "forget"):
        assert demi.here("findings", action, 1, 9).code == 2
    assert states(demi) == {1: "open", 2: "open"}


@pytest.mark.slow
def test_the_run_of_a_finding_stays_while_one_has_it(demi: Demi) -> None:
    """The same program in two files gives two findings with equal runs."""
    hunt = ("--bug", "forgetful", "--seed", 1, "-j", 1)
    demi.write("copy.py", (demi.folder / "toy.py").read_text("utf-8"))
    assert "new       finding 3" in demi("fuzz", "copy.py", *hunt).out
    assert demi.here("findings", "forget", 1).code == 0
    kept = demi.here("findings", "show", 3)
    (file,) = re.findall(r"^trace     (\S+)$", kept.out, re.M)
    assert (demi.folder / file).is_file()

    (demi.folder / file).unlink()
    lost = demi("again", 3)
    assert lost.code == 5
    assert "its minimized trace is missing" in lost.out
    assert "known     finding 3" in demi("fuzz", "copy.py", *hunt).out
    assert demi("again", 3).code == 1, "the hunt has saved it again"
    assert demi.here("findings", "forget", 3, 2).code == 0
    for command in ("findings", "again"):
        said = " ".join(demi.here(command).out.split())
        assert "there are no findings" in said
    assert not list((demi.folder / file).parent.iterdir())


@pytest.mark.slow
def test_again_tells_what_is_mended_from_what_is_not(demi: Demi) -> None:
    change(demi, *FIXED)
    done = demi("again", "--json")
    assert done.code == 1
    assert {one["id"]: one["verdict"] for one in done.json if one["type"] == "again"} == {
        1: "gone",
        2: "still",
    }
    still = done.last("again")
    assert still["settings"] == "fragile=true", "perhaps the default was the bug, and is mended"
    assert done.last("summary")["next"][-1].endswith("--lenient --set fragile=false")
    assert states(demi) == {1: "gone", 2: "open"}
    change(demi, *reversed(FIXED))
    back = demi("fuzz", "toy.py", "--bug", "forgetful", "--seed", 1, "--new-only")
    assert back.code == 1, "what was gone and is back counts as new"
    assert "\nback      finding 1, which was gone at the last check\n" in back.out


LOST, STUCK = (Violation(name, Detail((), ""), 0) for name in ("Lost", "Stuck"))
DEMAND = Demand(90, 200, has_holds=False, run="minimized run")


def test_how_often_a_run_fails_is_said_where_it_does_not_always() -> None:
    for hits, often in ((5, ""), (2, " in 2 of 5 replays")):
        runs = RecheckRuns(LenientReplay(LOST, 4, [], hits, tries=5))
        assert judge_runs(LOST, runs, DEMAND) == Reproduction(
            STILL, f"its minimized run fails{often}"
        )


@pytest.mark.parametrize(
    ("replayed", "run"), [(STUCK, "its run now"), (None, "another order of its inputs")]
)
def test_another_violation_is_attributed_to_the_run_that_has_shown_it(replayed, run) -> None:
    runs = RecheckRuns(LenientReplay(replayed, 4, []), OtherOrders(STUCK, 1))
    assert judge_runs(LOST, runs, DEMAND).reason == f"{run} shows Stuck"


@pytest.mark.slow
def test_again_checks_several_findings_at_a_time(demi: Demi) -> None:
    change(demi, *FIXED)
    done = demi("again", "-j", 2, "--json")
    verdicts = [(one["id"], one["verdict"]) for one in done.json if one["type"] == "again"]
    assert (done.code, verdicts) == (1, [(1, "gone"), (2, "still")])


@pytest.mark.slow
def test_again_asks_for_other_orders(demi: Demi) -> None:
    """With another name of a message, half of the recorded run cannot happen, but the bug is there."""
    change(demi, '"want"', '"need"')
    done = demi("again", 1)
    assert done.code == 1
    assert "inputs run in another order" in " ".join(done.out.split())


@pytest.mark.slow
def test_again_says_where_nothing_can_be_said(demi: Demi) -> None:
    change(demi, 'inputs={"work"', 'inputs={"job"')
    assert demi("again", 1).code == 5
    (demi.folder / "toy.py").unlink()
    done = demi("again")
    assert done.code == 5
    assert " ".join(done.out.split()).count("no file toy.py") == 2


def test_a_project_without_findings(tmp_path: Path) -> None:
    done = Demi(tmp_path).here("findings")
    assert done.code == 2
    assert "nothing has been found in this project yet" in done.err
    assert not list(tmp_path.iterdir())


@pytest.mark.slow
def test_the_list_reads_no_trace_but_once_those_of_an_earlier_release(
    demi: Demi, monkeypatch: pytest.MonkeyPatch
) -> None:
    from demi.engine import headlines
    from demi.store import findings

    assert demi("fuzz", "toy.py", "--bug", "forgetful", "--seed", 37, "-j", 1).code == 1
    read = []
    for module in headlines, findings:
        monkeypatch.setattr(
            module, "load", lambda path, load=module.load: read.append(path) or load(path)
        )
    listed = demi.here("--json", "findings").last("finding")
    assert (read, listed["severity"]) == ([], "failure")
    (demi.folder / ".demi" / headlines.CACHE).unlink()
    for _ in range(2):
        assert demi.here("--json", "findings").last("finding") == listed
    assert 0 < len(read) == len(set(read))
