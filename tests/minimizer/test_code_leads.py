"""The causal sequence of a cluster names the code of its servers."""

import json
import os
import shutil
import subprocess
import sys
from dataclasses import replace
from pathlib import Path

import pytest
from needs import require_program

import demi
from demi.console.messages import violation_message
from demi.core.locations import SENDS, UNUSUAL, WRITES, CodePoint, Suspension
from demi.core.secrets import Masker
from demi.export.registry import FORMATS
from demi.export.report import report
from demi.export.steps import Source
from demi.interpose.processes.coverage.watcher import CodeWatcher
from demi.interpose.processes.holds.program_lines import ProgramLines
from demi.minimizer.clusters.code_facts import CodeFacts
from demi.minimizer.clusters.steps import CHANGED_BY_WATCHING
from demi.minimizer.driver import Report
from demi.render.cause import find_cause
from demi.render.outline import outline
from demi.render.source import SourceReader
from demi.render.timeline import Story
from demi.trace.clusters.sequence import sequence_of
from demi.trace.codec import load, save
from demi.trace.compiled_source import OTHER_VERSION
from demi.trace.locations import bare_function
from demi.trace.message_names import message_name
from demi.trace.reader import TraceFile
from demi.viewer.keys import show_next_unusual
from demi.viewer.model import ViewerModel
from demi.viewer.panes import chosen_frame, frames_of_step
from demi.viewer.workspace import Workspace

pytestmark = [pytest.mark.slow, pytest.mark.needs("ptrace")]
BUILDS = {
    "python": ("", f"{sys.executable} -S store.py"),
    "c": ("cc -w -g -O1 -fno-inline store.c -o store", "./store"),
    "c++": ("c++ -w -g -x c++ store.c -o store", "./store"),
    "rust": ("rustc -g store.rs", "./store"),
    "go": ("go build -trimpath -ldflags='-s -w' store.go", "./store"),
    "symbols": ("cc -w store.c -o store", "./store"),
    "stripped": ("cc -w -s store.c -o store", "./store"),
    "unreadable": (
        "cc -w -g store.c -o store && objcopy --update-section .debug_abbrev=store.c store",
        "./store",
    ),
    "java": ("javac Store.java", "java -cp {folder} Store"),
    "perl": ("perl -c store.pl", "perl store.pl"),
}
LANGUAGES = "python", "c", "c++", "rust", "go"


@pytest.fixture(autouse=True)
def project(tmp_path, monkeypatch):
    monkeypatch.chdir(shutil.copytree(Path(__file__).with_name("leases"), tmp_path / "project"))
    monkeypatch.setattr("demi.minimizer.clusters.steps.DEFAULT_STEPS", 100)


def build(language, mode="forgets"):
    command, program = BUILDS[language]
    if command:
        require_program(command.split()[0])
    subprocess.run(command, shell=True, check=True)
    Path("command").write_text(f"{program.format(folder=Path.cwd())} {mode}")


def find():
    (found,) = demi.fuzz(os.path.abspath("lease.py"), seed=1, runs=4).violations
    return found.best.trace


def run_demi(*arguments):
    command = [sys.executable, "-m", "demi", *arguments]
    return subprocess.run(command, capture_output=True, text=True, input="", check=False).stdout


@pytest.mark.parametrize("language", LANGUAGES)
def test_a_step_that_logs_nothing_has_its_lines_and_stacks(language):
    build(language)
    trace = find()
    lead, sequence = find_cause(trace).deciding, sequence_of(trace)
    assert (lead.basis, lead.node, sequence.code_limits) == ("unusual", "store", ())
    functions = {bare_function(one.location.frames[0]) for one in sequence.leads}
    assert functions - {"renew"} == {"expire"}
    assert (
        Path(lead.line.file).read_text().splitlines()[lead.line.line - 1].strip() == lead.line.text
    )
    (row,) = (row for row in sequence.rows if row.step == lead.step)
    stacks = {one.kind: [*map(bare_function, one.frames)] for one in row.code}
    assert stacks[WRITES][:2] == ["expire", "renew"] and stacks[SENDS][0] == "answer"
    assert (
        message_name(trace.entries[-1]) == "answer" and trace.entries[-1].name.label == "datagram"
    )
    assert "print(" in sequence.rows[-1].code[0].frames[0].text


@pytest.mark.parametrize("language", LANGUAGES)
def test_a_hang_shows_where_the_server_waits(language):
    build(language, "hangs")
    lead = find_cause(find()).deciding
    assert lead.basis == "blocked" and [*map(bare_function, lead.frames[:2])] == ["expire", "renew"]
    assert any(call in lead.line.text for call in ("wait(", "pause(", "park(", "After("))


def test_the_correct_store_passes():
    build("c", "keeps")
    assert not demi.fuzz(os.path.abspath("lease.py"), seed=1, runs=4).violations


@pytest.mark.parametrize(
    ("language", "functions", "advice"),
    [
        ("symbols", ["expire"], "its lines"),
        ("stripped", [], "no symbols"),
        ("unreadable", ["expire"], "unreadable debug information"),
        ("perl", [], "demi reads"),
    ],
)
def test_the_view_says_what_would_show_more(language, functions, advice):
    build(language)
    trace = find()
    sequence = sequence_of(trace)
    assert [lead.location.frames[0].function for lead in sequence.leads] == functions
    assert sequence.tested >= 2 and any(advice in line for line in outline(trace).legend)


@pytest.mark.parametrize("language", ["c", "go"])
def test_source_of_another_version_is_not_quoted(language):
    build(language)
    source = Path(f"store.{language}")
    compiled = source.read_text()
    source.write_text(f"\n{compiled}")
    line = find_cause(find()).deciding.line
    assert line.is_other_version and not line.text
    assert SourceReader(Masker()).listing(line).status == OTHER_VERSION
    source.write_text(compiled)
    assert SourceReader(Masker()).listing(line).lines


def test_lines_are_dropped_if_watching_them_changes_the_run(monkeypatch):
    def lose_time(watcher, event, with_writes=False):
        watcher._nodes[0].time.now += 3 * 10**9

    build("c")
    unchanged = find()
    monkeypatch.setattr(CodeWatcher, "begin_step", lose_time)
    trace = find()
    assert sequence_of(trace).code_limits == (CHANGED_BY_WATCHING,) and not sequence_of(trace).leads
    assert [entry.id for entry in trace] == [entry.id for entry in unchanged]


def test_all_views_begin_at_the_lead():
    build("c")
    trace = find()
    lead = find_cause(trace).deciding
    for text in (FORMATS["html"].write(Source(trace)), report([Source(trace)])):
        assert f"store.c:{lead.line.line}" in text and "only a lead" in text
    (result,) = json.loads(FORMATS["sarif"].write(Source(trace)))["runs"][0]["results"]
    assert result["locations"][0]["physicalLocation"]["region"]["startLine"] == lead.line.line
    assert "healthy cluster" in result["message"]["text"]
    save(trace, Path("run.jsonl"))
    story = Story(TraceFile(Path("run.jsonl")))
    story.advance(len(trace))
    model = ViewerModel(story)
    _, steps = Workspace(lambda: model).boxes((80, 24))
    assert model.step == lead.step and len(model.lines) < steps.inner[1]
    frames, shown = frames_of_step(model), []
    for _ in frames:
        shown.append(frames[chosen_frame(model, frames)][1])
        show_next_unusual(model)
    assert shown[0] == lead.line and {line.function for line in shown} == {"renew", "expire"}


@pytest.mark.needs("gdb")
@pytest.mark.parametrize("language", ["python", "c", "go"])
def test_the_debugger_stops_at_the_lead(language):
    build(language)
    run_demi("fuzz", "lease.py", "--seed", "1", "-j", "1", "--runs", "4")
    line = find_cause(find()).deciding.line
    expected = {
        "python": f"-> {line.text}",
        "c": f"store.c:{line.line}",
        "go": "Temporary breakpoint 1,",
    }
    assert expected[language] in run_demi("debug", "1")


def test_neither_a_harmless_restart_nor_a_transport_library_gives_a_lead():
    lines = [CodePoint(path, 1, "f") for path in ("raft.py", "load.py", "lib/grpc/_server.py")]
    code = CodeFacts(frozenset(), {0: [Suspension(UNUSUAL, 0, "", (one,)) for one in lines]}, ())
    code.note_harmless({lines[1]}, ())
    assert code.unusual == {lines[0]}


def test_a_failing_run_refutes_only_the_lines_that_it_could_have_run():
    early, late, both = (CodePoint("a.go", number, "f") for number in (1, 2, 3))
    found = {10 * line.line: [Suspension(UNUSUAL, 0, "", (line,))] for line in (early, late, both)}
    facts = CodeFacts(frozenset(), found, ())
    facts.note_failing(15, {both}, ())
    assert facts.unusual == {early, both}


def test_a_maelstrom_node_has_the_line_of_its_last_response():
    shutil.copy(Path(__file__).parents[1] / "targets" / "maelstrom_node.py", "node.py")
    options = "--command", "python3 -S node.py local", "--workload", "unique-ids"
    run_demi("fuzz", "maelstrom", *options, "--seed", "1", "-j", "1", "--runs", "2")
    (path,) = Path("traces").glob("*.min.jsonl")
    line = find_cause(load(path)).deciding.line
    assert line.file == "node.py" and line.text


@pytest.mark.parametrize(
    ("folder", "is_own"), [("/usr/src/rustc-1.85.1/library/std", False), ("/usr/src/app", True)]
)
def test_the_library_of_a_distributions_rust_is_not_the_programs_code(folder, is_own):
    require_program("cc")
    command = ["cc", "-w", "-g", f"-fdebug-prefix-map={Path.cwd()}={folder}", "store.c"]
    subprocess.run(command, check=True)
    assert bool(ProgramLines("a.out", ".").sites) == is_own


@pytest.mark.parametrize("with_crates", [False, True])
def test_a_crate_counts_for_coverage_but_gets_no_holds(with_crates):
    require_program("cc")
    mapping = f"-fdebug-prefix-map={Path.cwd()}=/home/me/.cargo/registry/src/store"
    subprocess.run(["cc", "-w", "-g", mapping, "store.c"], check=True)
    assert bool(ProgramLines("a.out", ".", with_crates=with_crates).sites) == with_crates


def test_a_report_says_which_run_its_steps_belong_to():
    build("c")
    report = " ".join(run_demi("fuzz", "lease.py", "--seed=1", "-n4", "-j1").split())
    trace = load(next(Path("traces").glob("*.min.jsonl")))
    assert "needs one pause" in report and "recorded run" not in report
    later = violation_message(trace, replace(trace.violation, step=9998))
    text = " ".join(line.text for line in later.lines)
    assert "step 9999 of a new run" in text and "steps are those of the recorded run" in text


def test_the_heading_of_a_minimized_run_masks_secrets():
    build("c")
    trace = find()
    detail = replace(trace.violation.detail, text="cannot reach postgres://ann:hunter22@db/shop")
    footer = replace(trace.footer, violation=replace(trace.violation, detail=detail))
    trace = replace(trace, footer=footer)
    message = violation_message(trace, trace.violation, report=Report(trace, (), 0, 0.0, 0))
    assert "cannot reach" in message.lines[0].text and "hunter22" not in repr(message)


def test_a_step_of_a_jvm_has_its_stacks():
    build("java")
    # Without unusual lines, only the experiments of `minimize` single that step out.
    (found,) = demi.fuzz(os.path.abspath("lease.py"), seed=1, runs=4, minimize=False).violations
    trace = demi.minimize(found.run, os.path.abspath("lease.py")).best.trace
    code = [one for row in sequence_of(trace).rows for one in row.code]
    (frames,) = (one.frames for one in code if one.kind == WRITES and one.node == "store")
    assert [frame.function for frame in frames] == ["Store.expire", "Store.main"]
    assert "journal.write" in frames[0].text
