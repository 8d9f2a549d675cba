"""Possible violations, notes and accepted anomalies are reported, and do not end a search."""

from __future__ import annotations

from pathlib import Path

import pytest

import demi
from demi.core.invariant import Severity
from demi.fuzzer.checkpoint import from_data, to_data
from demi.testing import FailedTest, HuntRequest, PassedTest, PytestOptions, hunt_for
from demi.trace.codec import load

from .front_ends import Output, run_json, run_text
from .graded import TARGET

pytestmark = pytest.mark.usefixtures("project_folder")


def fuzz(kinds: str, *options: object) -> Output:
    return run_json("fuzz", "graded.py", "--kinds", kinds, "--seed", 1, "-n", 60, "-j", 1, *options)


@pytest.mark.parametrize("kind", ["possible", "note"])
def test_an_advisory_is_saved_minimized_and_shown_once(kind: str) -> None:
    done = fuzz(f"fine,fine,{kind}")
    (advisory,) = done.all("advisory")
    code, outcome = (5, "unknown") if kind == "possible" else (0, "not found")
    assert (done.code, done.summary["outcome"], done.summary["runs"]) == (code, outcome, 60)
    assert not done.all("violation") and advisory["severity"] == kind
    trace = load(Path(advisory["minimized"]["saved"]))
    assert len(trace) == 1 and trace.violation.severity == kind
    (counted,) = done.summary["advisories"]
    assert counted["runs"] == done.summary["ends"]["violation"] > 1
    assert run_json("replay", 1).code == code
    assert run_json("replay", 1, "--strict").code == 1


@pytest.mark.parametrize("kind", ["possible", "note"])
def test_strict_makes_an_advisory_a_failure(kind: str) -> None:
    done = fuzz(f"fine,fine,{kind}", "--strict")
    assert done.code == 1 and done.summary["runs"] < 60
    assert [violation["severity"] for violation in done.all("violation")] == [kind]


@pytest.mark.parametrize("command", ["fuzz -n 20 -j 1", "run", "explore", "replay 1", "again"])
def test_a_possible_violation_is_inconclusive_until_it_is_excused(command, project_folder) -> None:
    remedy = fuzz("possible").summary["inconclusive"]["remedy"]
    verb, *options = command.split()
    if verb not in ("replay", "again"):
        options += "graded.py", "--kinds", "possible", "--seed", "1"
    done = run_text(verb, *options)
    assert done.code == 5 and "demi-baseline.toml" in done.text
    fields = remedy.partition("[[finding]] with ")[2].replace(", ", "\n")
    (project_folder / "demi-baseline.toml").write_text(f"[[finding]]\n{fields}\n")
    assert run_text(verb, *options).code == 0


def test_an_excuse_does_not_cover_the_certain_failure(project_folder: Path) -> None:
    entry = '[[finding]]\nfingerprint = "Graded/failure"\nseverity = "possible"\n'
    (project_folder / "demi-baseline.toml").write_text(entry)
    assert [fuzz(kinds).code for kinds in ("fine,conditional", "fine,failure")] == [0, 1]


@pytest.mark.parametrize("options", [(), ("--each",)])
def test_new_only_excuses_a_possible_violation_from_the_second_search_on(options) -> None:
    assert [fuzz("fine,possible", "--new-only", *options).code for _ in range(2)] == [5, 0]


def test_an_accepted_anomaly_is_only_counted_even_in_strict_mode(project_folder: Path) -> None:
    done = fuzz("fine,accepted", "--strict")
    assert done.code == 0 and not done.all("advisory") and not done.all("violation")
    assert [entry["severity"] for entry in done.summary["advisories"]] == ["accepted"]
    assert not (project_folder / "traces").exists()


@pytest.mark.slow
def test_a_possible_violation_does_not_hide_a_failure_with_its_fingerprint() -> None:
    done = fuzz("conditional," * 12 + "failure")
    (advisory,), (violation,) = done.all("advisory"), done.all("violation")
    assert done.code == 1 and advisory["fingerprint"] == violation["fingerprint"]
    assert (advisory["only_if"], violation["only_if"]) == ("the network is slow", "")


@pytest.mark.slow
def test_the_worst_finding_comes_first_and_is_the_latest() -> None:
    done = fuzz("note,note,note,failure,failure,worse", "--each")
    assert [found["fingerprint"] for found in done.all("violation")] == [
        "Graded/worse",
        "Graded/failure",
    ]
    assert run_json("view").summary["violation"]["key"] == "worse"


def test_advice_is_printed_verbatim() -> None:
    done = run_text("fuzz", "graded.py", "--kinds", "note", "--seed", 1, "-n", 2, "-j", 1)
    assert "advice    [accept]\n          why = 1\n" in done.text


@pytest.mark.slow
def test_the_advisories_do_not_depend_on_the_number_of_workers() -> None:
    kinds = "fine,fine,note,possible,accepted"
    one, three = (fuzz(kinds, "-n", 300, "-j", jobs).summary["advisories"] for jobs in (1, 3))
    assert one == three and len(one) == 3


def test_a_checkpoint_keeps_the_advisories() -> None:
    from demi.engine.loading.project import Project
    from demi.engine.prepare import HuntMode, prepare_hunt
    from demi.engine.searching.hunt import run_hunt

    project = Project()
    settings = project.settings("", {"runs": 20, "seed": 1, "workers": 1, "store": "none"})
    prepared = prepare_hunt(
        project,
        project.load(TARGET),
        settings,
        chosen={"kinds": "note,accepted"},
        mode=HuntMode(in_memory=True),
    )
    with prepared.subject:
        result = run_hunt(prepared).result
    restored = from_data(to_data(result)).advisories
    assert restored == result.advisories
    assert [entry.first.violation.severity for entry in restored] == ["note", "accepted"]


def test_the_api_returns_advisories_apart_from_violations() -> None:
    settings = {"kinds": "fine,note,possible"}
    lenient = demi.fuzz(TARGET, runs=30, settings=settings)
    severities = [found.violation.severity for found in lenient.advisories]
    assert not lenient and severities == [Severity.POSSIBLE, Severity.NOTE]
    assert demi.fuzz(TARGET, runs=30, settings=settings, strict=True)


def test_a_test_passes_with_a_note_unless_it_is_strict(project_folder: Path) -> None:
    def result(**given: object) -> object:
        request = HuntRequest(TARGET, set={"kinds": "fine,note"}, given={"runs": 20, **given})
        return hunt_for(request, PytestOptions(project_folder))

    passed = result()
    assert isinstance(passed, PassedTest) and "Graded/note" in passed.notes[1]
    assert isinstance(result(strict=True), FailedTest)
