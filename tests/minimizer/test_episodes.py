"""Runs in episodes are reduced to a few faults, and experiments find the steps that matter."""

import re
import shutil
import subprocess
import sys
from dataclasses import replace
from pathlib import Path

import pytest

import demi
from demi.core.clusters.triggers import After
from demi.core.events import Kind
from demi.core.log_lines import without_prefix
from demi.core.target import configure_recorded
from demi.engine.api import _load_trace_and_target
from demi.export.registry import FORMATS
from demi.export.steps import Source
from demi.minimizer import driver, replayers
from demi.minimizer.clusters import steps
from demi.minimizer.clusters.candidate import ExecutedStep, repeat_to_end
from demi.minimizer.clusters.facts import Facts
from demi.minimizer.clusters.selection import MAX_ROWS, select_sequence
from demi.minimizer.driver import minimize
from demi.render import lanes
from demi.render.outline import outline
from demi.scheduler.execute import Subject
from demi.trace.clusters.sequence import SEQUENCE, sequence_of
from demi.trace.codec import load, save
from demi.trace.model import Entry, RunHeader, Trace

TARGETS = Path(__file__).parent / "clusters" / "targets.py"
on_processes = pytest.mark.needs("ptrace")


def find(name, seed=1, **options):
    (found,) = demi.fuzz(f"{TARGETS}:{name}", seed=seed, runs=20, **options).violations
    return found


def find_and_test_steps(name, seed=1):
    """A search alone freezes no node."""
    return demi.minimize(find(name, seed, minimize=False).run, f"{TARGETS}:{name}")


@pytest.fixture(scope="module")
def silent():
    return find_and_test_steps("silent_step")


@pytest.fixture(scope="module")
def storm():
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("DEMI_TACTICS", "episodes")
        return find("second_term", seed=2)


def minimize_again(found, tmp_path, **options):
    save(found.run.trace, tmp_path / "run.jsonl")
    trace, target = _load_trace_and_target(tmp_path / "run.jsonl", f"{TARGETS}:silent_step")
    with Subject(target, configure_recorded(target, trace.header.config)) as subject:
        return minimize(subject, trace, **options)


@pytest.mark.slow
@on_processes
def test_the_smaller_run_is_announced_before_its_events_are_examined(storm, tmp_path):
    save(storm.run.trace, tmp_path / "run.jsonl")
    words = "minimize", "run.jsonl", "--target", f"{TARGETS}:second_term", "-j", "1", "--json"
    command = [sys.executable, "-m", "demi", *words]
    output = subprocess.run(
        command, cwd=tmp_path, capture_output=True, text=True, check=False
    ).stdout
    assert output.index("now examining the events") < output.index('"summary"')


@pytest.mark.slow
@on_processes
def test_a_storm_of_cuts_is_replaced_by_pauses(storm):
    def kinds(run):
        return {entry.id[4:].partition("(")[0] for entry in run.trace if entry.is_external}

    assert "cut" in kinds(storm.run) and storm.run.trace.externals > 10
    assert kinds(storm.best) == {"pause", "resume"} and storm.best.trace.externals <= 4
    assert storm.best.trace.has_replaced_faults
    assert any("faults were replaced" in line for line in outline(storm.best.trace).legend)
    assert demi.replay(storm.best, f"{TARGETS}:second_term").violation == storm.best.violation


@pytest.mark.slow
@on_processes
def test_workers_do_not_change_the_result(silent, tmp_path, monkeypatch):
    monkeypatch.setattr(replayers, "SLOW_SECONDS", 0.0)
    stages = set()
    answer = replayers.Replayers.answer

    def note_answer(pool, strategy):
        found = answer(pool, strategy)
        if found is not None:
            stages.add(pool._problem.stage)
        assert not pool._problem.worker_error
        return found

    monkeypatch.setattr(replayers.Replayers, "answer", note_answer)
    trace = minimize_again(silent, tmp_path, workers=2).trace
    assert "steps" in stages and len(stages) > 1
    assert [entry.id for entry in trace] == [entry.id for entry in silent.best.trace]
    assert sequence_of(trace) == sequence_of(silent.best.trace)


@pytest.mark.slow
@on_processes
def test_a_step_that_nobody_logs_is_found(silent):
    trace = silent.best.trace
    rows = sequence_of(trace).rows
    deciding = [trace.entries[row.step - 1] for row in rows if row.evidence == "deciding"]
    (purge,) = [entry for entry in deciding if "purge" in str(entry.msg)]
    assert purge.cause in [entry.id for entry in deciding] and not purge.log
    assert [row.evidence for row in rows].count("needed") == trace.externals == 2
    assert outline(trace).steps == {row.step for row in rows} and len(rows) <= 10


@pytest.mark.slow
@on_processes
def test_each_remaining_fault_is_certified(storm):
    trace = storm.best.trace
    assert trace.footer.extra["minimality"] == "1-minimal"
    results = [entry.extra["why"]["result"] for entry in trace if entry.is_external]
    assert results == ["no violation"] * trace.externals


@pytest.mark.slow
@on_processes
@pytest.mark.parametrize("name", sorted(FORMATS.keys() - {"svg"}))
def test_every_export_marks_the_tested_step(silent, name):
    assert "store gets datagram (purge" in FORMATS[name].write(Source(silent.best.trace))


@pytest.mark.slow
@on_processes
def test_a_sequence_that_cannot_be_read_leaves_the_trace_viewable(silent):
    trace = silent.best.trace
    for stored in ({"rows": [{"step": 10**6, "evidence": "needed"}]}, {"rows": "later"}):
        footer = replace(trace.footer, extra={**trace.footer.extra, SEQUENCE: stored})
        shown = outline(replace(trace, footer=footer))
        assert shown.steps and not shown.sequence


@pytest.mark.slow
@on_processes
def test_an_interrupted_minimizer_says_what_is_untested(silent, tmp_path):
    def interrupt(stage, size, replays):
        if stage == "steps":
            raise KeyboardInterrupt

    report = minimize_again(silent, tmp_path, progress=interrupt)
    sequence = sequence_of(report.trace)
    assert report.interrupted and report.trace.externals == 2
    assert sequence.tested == 2 and "stopped before" in sequence.untested


@pytest.mark.slow
@on_processes
def test_no_step_is_marked_if_the_unchanged_script_passes(silent, tmp_path, monkeypatch):
    monkeypatch.setattr(steps, "repeat_to_end", lambda acts: repeat_to_end([]))
    monkeypatch.setattr("demi.minimizer.clusters.best_run.EXTRA_STEPS", 0)
    sequence = sequence_of(minimize_again(silent, tmp_path).trace)
    assert sequence.tested == 2 and "did not fail in the same way" in sequence.untested


@pytest.mark.slow
@on_processes
def test_a_search_keeps_its_budget_and_minimize_tests_the_rest(silent, tmp_path, monkeypatch):
    monkeypatch.setattr(steps, "DEFAULT_STEPS", 0)
    limited = sequence_of(minimize_again(silent, tmp_path, tests_all_steps=False).trace)
    assert limited.tested == 2 and "events were not tested" in limited.untested
    whole = sequence_of(minimize_again(silent, tmp_path).trace)
    assert whole == sequence_of(silent.best.trace) and not whole.untested


@pytest.mark.slow
@on_processes
def test_a_power_loss_is_kept_and_its_steps_are_tested():
    found = find_and_test_steps("unsynced")
    trace = found.best.trace
    rows = sequence_of(trace).rows
    needed = [trace.entries[row.step - 1].id for row in rows if row.evidence == "needed"]
    assert [name.partition("(")[0] for name in needed] == ["ext:power_loss", "ext:restart"]
    assert trace.externals == 2 and "deciding" in {row.evidence for row in rows}
    assert demi.replay(found.best, f"{TARGETS}:unsynced").violation == found.best.violation


@pytest.mark.slow
@on_processes
def test_a_run_that_was_born_small_is_not_recorded_again(silent, tmp_path, monkeypatch):
    small = silent.best.trace
    header = replace(small.header, strategy="episodes", parent="", original="")
    born_small = replace(silent, run=replace(silent.run, trace=replace(small, header=header)))
    monkeypatch.setattr(driver, "record", None)
    trace = minimize_again(born_small, tmp_path).trace
    assert trace.header.strategy == "minimized" and sequence_of(trace) == sequence_of(small)


@pytest.mark.slow
@on_processes
@pytest.mark.parametrize(
    ("release", "name", "program"),
    [
        ("aad77349", "cluster-one_leader-2881ccdc", "cluster.py"),
        ("83d9b730", "forgetful", "forgetful.toml"),
    ],
)
def test_a_trace_of_a_release_gets_a_sequence(release, name, program, tmp_path):
    folder = Path(__file__).parents[1] / "kept" / release
    file = folder / "traces" / f"{name}.jsonl.gz"
    # A program may build its server beside itself.
    target = str(shutil.copytree(folder / "programs", tmp_path / "programs") / program)
    assert sequence_of(load(file)) is None
    best = demi.minimize(file, target).best
    assert best.trace.externals <= load(file).externals and sequence_of(best.trace).tested
    assert demi.replay(best, target).violation == best.violation


@pytest.mark.parametrize(("tested", "shown"), [(1, 4), (MAX_ROWS, 2)])
def test_a_loop_is_shown_whole_if_there_is_room(tested, shown):
    turn = ["b rejects"], ["a goes back"], ["b rejects"], ["a goes back"], ["a sends a copy"]
    turn += (["b installs it", "b keeps its tail"],)
    logs = [[]] * tested + [*turn] * 20 + [["a tidies up"]] * 6 + [[]]
    entries = tuple(Entry(f"a!clock#{at}", log=tuple(log)) for at, log in enumerate(logs, 1))
    taken = [
        ExecutedStep(After(at, 0), (Kind.TIMER, 0, 0, at), log, 1) for at, log in enumerate(logs)
    ]
    findings = steps.StepResults(
        taken, Facts("a", taken, ""), dict.fromkeys(range(tested), "deciding")
    )
    findings.idle.update(range(tested, len(logs)))
    rows = select_sequence(Trace(RunHeader("loop", {}, ("a",)), entries), findings).rows
    loop = [([logs[row.step - 1][at] for at in row.lines], row.repeats) for row in rows]
    assert [row for row in loop if row[1]] == [
        (["b rejects"], 40),
        (["a goes back"], 40),
        (["a sends a copy"], 20),
        (["b installs it", "b keeps its tail"], 20),
    ][:shown]


@pytest.mark.parametrize(
    ("line", "text"),
    [
        ("100:X 14 Nov 2023 22:13:33.567 # +sdown master", "# +sdown master"),
        ("Nov 14 22:13:33 n1 steps down", "steps down"),
        ("2023-11-14T22:13:26.820Z [WARN]  raft: no leader", "raft: no leader"),
        ("May be stale", "May be stale"),
    ],
)
def test_a_row_leaves_out_the_date_of_its_line(line, text):
    assert without_prefix(line) == text


@pytest.mark.slow
@on_processes
def test_the_warnings_of_one_statement_are_folded():
    """This seed gives a long pause, during which the servers log dozens of warnings."""
    lines = [row.text for row in lanes.rows(find_and_test_steps("chatty", 21).best.trace, 80)]
    assert any(re.search(r"logs \d\d times: warning", line) for line in lines)
    chart_lines = 8
    assert len(lines) <= 40 + chart_lines and any("handover" in line for line in lines)
    assert 0 < sum("warning" in line for line in lines) <= 8


@pytest.mark.slow
@on_processes
def test_the_experiments_take_no_more_steps_than_their_budget(silent, tmp_path, monkeypatch):
    left, run_series = [], steps.Experimenter.run_series

    def note_steps_left(experimenter, inquiries):
        run_series(experimenter, inquiries)
        left.append(experimenter.steps_left)

    monkeypatch.setattr(steps, "DEFAULT_STEPS", 300)
    monkeypatch.setattr(steps.StepTester, "_can_afford", lambda *estimate: True)
    monkeypatch.setattr(steps.Experimenter, "run_series", note_steps_left)
    sequence = sequence_of(minimize_again(silent, tmp_path, tests_all_steps=False).trace)
    assert min(left) == 0 and "events were not tested" in sequence.untested
