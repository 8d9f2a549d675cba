"""Run one test on the real kernel, to tell its own failure from one that demi's machine causes."""

from __future__ import annotations

from demi.confinement.apart import run_apart
from demi.confinement.scratch import ScratchFolder
from demi.core.real_time import SLOWDOWN
from demi.flaky.commands import Program
from demi.flaky.outcomes import Ending, parse_output
from demi.interpose.processes.agent.demi_holds import NATIVE_RESULT, NATIVE_TEST

_LEAST_SECONDS = 20.0 * SLOWDOWN
_MOST_SECONDS = 120.0 * SLOWDOWN


def passes_natively(program: Program, test: str, project: str, virtual_seconds: float) -> bool:
    """Return whether a test passes outside the simulation. If it cannot be confined, it is not run.

    A Python test runs after the earlier ones of its file, since it may depend on them.
    """
    with ScratchFolder("demi-native-") as scratch:
        result = scratch / "result"
        environment = {
            **program.environment,
            NATIVE_TEST: test.removeprefix(program.prefix),
            NATIVE_RESULT: str(result),
            "PYTHONDONTWRITEBYTECODE": "1",
        }
        code = run_apart(
            (*program.words, *program.rules),
            program.folder,
            environment,
            project=project,
            scratch=scratch,
            seconds=min(_LEAST_SECONDS + 2 * virtual_seconds, _MOST_SECONDS),
        )
        if result.is_file():
            return result.read_text("ascii") == Ending.PASSED
        is_whole_command = test == program.title or not program.runner
        lines = (scratch / "output").read_text("utf-8", "replace").splitlines()
        ending = parse_output("exit 0", lines, project, None).ending
        return code == 0 and is_whole_command and ending is Ending.PASSED
