"""The stacks of a JVM are those of its own dump. DEMI_TEST_JAVAS names further programs `java`."""

import glob
import os
import shutil
import subprocess
from contextlib import closing, contextmanager
from pathlib import Path

import pytest

import demi
from demi.core.locations import CodePoint
from demi.interpose.processes.languages import java_stack
from demi.interpose.processes.languages.stacks import runtime_of
from demi.interpose.processes.output.printed_errors import find_printed_error
from demi.interpose.processes.world import ProcessWorld
from demi.trace.locations import SourceFiles

HERE = Path(__file__).parent
INSTALLED = shutil.which("java") or "java", *glob.glob("/usr/lib/jvm/*-2[0-5]-*/bin/java")
JAVAS = sorted({*map(os.path.realpath, INSTALLED), *os.environ.get("DEMI_TEST_JAVAS", "").split()})


@pytest.fixture(scope="module")
def classes(tmp_path_factory):
    folder = tmp_path_factory.mktemp("classes")
    subprocess.run(["javac", "--release", "17", "-d", folder, HERE / "Waits.java"], check=True)
    return folder


@contextmanager
def waiting(java, classes):
    options = "-Xbatch -XX:+UnlockDiagnosticVMOptions -XX:+ShowHiddenFrames"
    server = demi.Server(f"{java} {options} -cp {classes} Waits")
    with closing(ProcessWorld({"a": server}, beside=HERE)) as world:
        lines = [*world.reset(0).log]
        while "done" not in lines:
            lines += world.take(world.enabled()[0]).log
        yield world, [line.split()[1:] for line in lines if line.startswith("stack ")]


@pytest.mark.needs("ptrace", "java")
@pytest.mark.slow
def test_every_stack_is_that_of_the_dump(classes):
    for java in JAVAS:
        with waiting(java, classes) as (world, dumped):
            main = world.kernel.hosts[0].main
            stacks = map(runtime_of(main).stack, main.threads.values())
            read = [
                [f"{Path(one.path).name}:{one.line}" for one in stack if one.line]
                for stack in stacks
            ]
            assert len(dumped) >= 6 and [one for one in dumped if one not in read] == [], (
                java,
                read,
            )
            waits = [wait.stack[0] for wait in world.locate_unfinished() if wait.stack]
            assert CodePoint(str(HERE / "Waits.java"), 7, "Waits.inlined") in waits


@pytest.mark.needs("ptrace", "java")
@pytest.mark.slow
def test_an_unknown_jvm_loses_only_its_stacks(classes, monkeypatch):
    monkeypatch.setattr(java_stack, "RELEASES", ())
    with waiting("java", classes) as (world, _):
        assert not any(wait.stack for wait in world.locate_unfinished())
        assert runtime_of(world.kernel.hosts[0].main).limit == java_stack.UNKNOWN_JVM


def test_an_uncaught_exception_leads_to_the_source_in_the_project(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    (source := Path("src/main/java/shop/Till.java")).parent.mkdir(parents=True)
    source.write_text("package shop;\npay();\n")
    lines = 'Exception in thread "main" java.lang.Error: no', "\tat a.Bank.pay(Bank.java:9)"
    error = find_printed_error([*lines, "\tat shop.Till.main(Till.java:2)"])
    library, own = map(SourceFiles().source_line, error.stack)
    assert (error.text, library.file, library.external) == (
        "java.lang.Error: no",
        "a/Bank.java",
        True,
    )
    assert (own.file, own.function, own.text) == (str(source), "Till.main", "pay();")
