"""The causal sequence names code that runs while a server restarts, or that a healthy one runs too."""

import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest
from needs import require_program

import demi
from demi.interpose.processes.kernel.process import mapped, mapped_file
from demi.render.cause import find_cause
from demi.trace.clusters.copies import copies_of
from demi.trace.clusters.sequence import sequence_of
from demi.trace.locations import bare_function

pytestmark = [pytest.mark.slow, pytest.mark.needs("ptrace")]
BUILDS = {
    "python": ("", f"{sys.executable} -S store.py"),
    # Its environment lies in the temporary folder, where a node may also keep data.
    "python in a venv": (
        f"{sys.executable} -m venv --without-pip env",
        "{folder}/env/bin/python -S store.py",
    ),
    "c": ("cc -w -g store.c -o store", "./store"),
    "go": ("go build store.go", "./store"),
}


@pytest.fixture(autouse=True)
def project(tmp_path, monkeypatch):
    monkeypatch.chdir(shutil.copytree(Path(__file__).with_name("sets"), tmp_path / "project"))
    monkeypatch.setattr("demi.minimizer.clusters.steps.DEFAULT_STEPS", 300)


def search(language, mode):
    command, program = BUILDS[language]
    if command and not language.startswith("python"):
        require_program(command.split()[0])
    subprocess.run(command, shell=True, check=True)
    Path("command").write_text(f"{program.format(folder=Path.cwd())} {mode}")
    return demi.fuzz(os.path.abspath("target.py"), seed=1, runs=3).violations


@pytest.mark.parametrize("language", BUILDS)
def test_a_line_that_only_a_restart_runs_is_the_lead(language):
    (found,) = search(language, "skips")
    trace = found.best.trace
    assert bare_function(copies_of(trace)[0].places[0].frames[0]) in ("load", "main")
    lead = find_cause(trace).deciding
    assert lead.basis == "unusual" and lead.event.startswith("ext:restart")
    # A first start runs the rest of the start-up too.
    functions = [bare_function(one.location.frames[0]) for one in sequence_of(trace).leads]
    assert functions == ["load"] and "values" in lead.line.text


def test_the_routine_function_that_acknowledges_a_lost_value_is_named():
    (found,) = search("python", "defers")
    (copies,) = copies_of(trace := found.best.trace)
    place = copies.places[0]
    assert place.frames[0].function == "add"
    assert str(copies.value) in str(trace.entries[place.step - 1].msg)


def test_a_server_that_dies_with_a_traceback_has_its_line():
    (found,) = search("python", "raises")
    cause = find_cause(found.best.trace).deciding
    assert (cause.basis, cause.line.function) == ("raised", "load")
    assert 'value + ""' in cause.line.text


@pytest.mark.parametrize(
    ("language", "statement"),
    [
        ("c", "__builtin_abort();"),
        ("c", "*(volatile int *)0 = 1;"),
        ("c", 'write(2, "FATAL: bad\\n", 11), _exit(1);'),
        # DW_CFA_GNU_args_size, which compilers of C++ and Rust write for arguments on the stack.
        ("c", '{ __asm__(".cfi_escape 0x2e, 0"); __builtin_abort(); }'),
        ("go", 'panic("bad")'),
        ("go", "os.Exit(*map[int]*int{}[0])"),
    ],
    ids=["abort", "segfault", "exit", "args_size", "panic", "nil"],
)
def test_a_compiled_server_that_dies_has_its_line(language, statement):
    source = Path(f"store.{language}")
    defect = r"memset.*|_, values, _ =.*"
    source.write_text(
        re.sub(defect, lambda _: statement, source.read_text().replace('"bytes"', ""))
    )
    (found,) = search(language, "skips")
    cause = find_cause(found.best.trace).deciding
    assert (cause.basis, cause.line.text) == ("raised", statement)
    assert [*map(bare_function, cause.frames)] == ["load", "main"]


def test_the_correct_store_passes():
    assert not search("python", "keeps")


def test_a_deleted_program_can_be_read_without_root():
    program = Path(shutil.copy(shutil.which("cat"), "cat")).absolute()
    content = program.read_bytes()
    with subprocess.Popen([program], stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
        os.write(process.stdin.fileno(), b"started\n")
        process.stdout.readline()
        program.unlink()
        # `map_files` has no link for this range, as it has none for a user without root.
        mapping = mapped(process.pid, str(program))[0]._replace(last=0)
        assert Path(mapped_file(process.pid, mapping)).read_bytes() == content
