"""The lead of a server that cannot start again is where it has logged its reason, in whatever words."""

import subprocess

import pytest
from needs import require_program

from demi.render.cause import find_cause
from demi.render.client_story import describe_exit
from demi.trace.codec import load
from tests.verdicts.small_project import SmallProject

SERVER = r"""
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

void greet(void) { fputs("starting\n", stderr); }

void load_state(void) {
    if (open("state", O_RDONLY) >= 0 && REFUSES) {
        LOGS;
        exit(1);
    }
    close(creat("state", 0644));
}

int main(void) {
    greet();
    load_state();
    sleep(100000);
}
"""
TARGET = """import demi
def generate(turn):
    yield turn.call("ping")
workload = demi.Workload({"ping": []}, generate, lambda calls: None)
target = demi.replicated(
    "case", {"n1": "./server"}, workload=workload, operations={"ping": "true"}, faults=["crash"], recovery=5
)
"""


@pytest.mark.slow
@pytest.mark.needs("ptrace")
@pytest.mark.parametrize("words", ["bad magic in state", "fatal: bad magic in state", "", None])
def test_the_lead_of_a_failed_start_needs_no_particular_word(tmp_path, words):
    require_program("cc")
    project = SmallProject(tmp_path)
    is_correct = words is None
    source = SERVER.replace("LOGS", f'fputs("{words}\\n", stderr)' if words else "")
    source = source.replace("REFUSES", "0" if is_correct else "1")
    (tmp_path / "server.c").write_text(source)
    (tmp_path / "target.py").write_text(TARGET)
    subprocess.run(["cc", "-g", "server.c", "-o", "server"], cwd=tmp_path, check=True)
    answer = project.demi("fuzz target.py -j 1 --seed 0 -n 2")
    assert answer.code == (0 if is_correct else 1), answer
    if not is_correct:
        trace = load(tmp_path / answer.lines["violation"]["minimized"]["saved"])
        assert find_cause(trace).deciding.line.function == "load_state"
        assert not words or words.removeprefix("fatal: ") in describe_exit(trace, trace.violation)
