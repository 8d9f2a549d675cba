"""The code of a row, the debugger and the shell look into a container."""

import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from demi.render.cause import find_cause
from demi.trace.codec import load

pytestmark = [pytest.mark.needs("ptrace", "cc", "gdb"), pytest.mark.slow]


def test_a_finding_leads_to_the_source_and_the_files_of_a_program_in_an_image(save, tmp_path):
    shutil.copytree(
        Path(__file__).parents[3] / "minimizer" / "leases", tmp_path, dirs_exist_ok=True
    )
    build = ["cc", "-w", "-g", f"-fdebug-prefix-map={tmp_path}=/src", "store.c", "-o", "store"]
    subprocess.run(build, cwd=tmp_path, check=True)
    save(
        {
            "opt/store": (tmp_path / "store").read_bytes(),
            "src/store.c": (tmp_path / "store.c").read_bytes(),
        }
    )
    (tmp_path / "store").unlink()
    (tmp_path / "command").write_text("sh -c 'echo written >/note; exec /opt/store forgets'")
    target = (tmp_path / "lease.py").read_text()
    (tmp_path / "lease.py").write_text(
        target.replace(".read_text()", '.read_text(), image="tools"')
    )

    def run_demi(*words, typed=""):
        command = [sys.executable, "-m", "demi", *words]
        done = subprocess.run(
            command, cwd=tmp_path, capture_output=True, text=True, input=typed, check=False
        )
        return done.stdout + done.stderr

    assert "VIOLATED" in run_demi("fuzz", "lease.py", "--seed", "1", "-j", "1", "--runs", "4")
    (trace,) = tmp_path.glob("traces/*.min.jsonl")
    line = find_cause(load(trace)).deciding.line
    assert Path(line.file).name == "store.c" and line.function == "expire"
    assert line.text == (tmp_path / "store.c").read_text().splitlines()[line.line - 1].strip()
    stopped = run_demi("debug", "1")
    assert f"store.c:{line.line}" in stopped and line.text in stopped, stopped
    watched = run_demi("watch", "1", "--line", f"store.c:{line.line}", "6 * 7")
    assert "store  6 * 7 = 42" in watched and "are as recorded" in " ".join(watched.split()), (
        watched
    )
    assert "written" in run_demi("shell", "1", "--node", "store", typed="cat _root/note\n")
    assert "written" in run_demi("shell", "1", "--node", "store", "--ask", "cat /note")
