"""What a program prints in its last step reaches `fatal`, `shows` and the invariants."""

from __future__ import annotations

import pytest

import demi
from demi.core.errors import TargetError
from demi.scheduler.execute import Subject

pytestmark = pytest.mark.usefixtures("programs")


def script(commands, **options):
    return demi.Server(["sh", "-c", commands], ends=True, **options)


def fingerprints(target):
    hunt = demi.fuzz(target, runs=1, minimize=False)
    return [found.violation.fingerprint for found in hunt.violations]


@pytest.mark.slow
@pytest.mark.parametrize("commands", ["sleep 1; echo data is corrupt", "printf corrupt"])
@pytest.mark.parametrize("fatal", ["corrupt", ["panic", "corrupt"]])
def test_a_fatal_line_counts_although_the_program_exits_normally(commands, fatal):
    target = demi.processes("check", {"app": script(commands, fatal=fatal)})
    assert fingerprints(target) == ["crash/a fatal line@sh"]


@pytest.mark.slow_after(1)
@pytest.mark.parametrize(("naps", "is_cut_off"), [(2, False), (5, True)])
def test_a_note_names_the_program_that_sleeps_beyond_the_end_of_a_run(naps, is_cut_off):
    target = demi.processes("check", {"app": script("sleep 100; " * naps + "echo done")})
    with Subject(target.target, {}) as subject:
        world = subject.world
        world.reset(1)
        while enabled := world.enabled():
            world.take(enabled[0])
        notes = world.notices.take()
    assert any(note.startswith("app had not exited") for note in notes) == is_cut_off


def test_a_pattern_that_is_no_string_is_refused():
    with pytest.raises(TargetError, match="fatal"):
        demi.Server("true", fatal=[7])


def test_the_final_output_of_two_programs_can_be_compared():
    shows = {"total": r"total (\d+)"}
    nodes = {
        "a": script("echo total 1", shows=shows),
        "b": script("sleep 1; echo total 2", shows=shows),
    }
    target = demi.processes("check", nodes)

    @target.invariant
    def totals_agree(view):
        if view["a"] and view["b"] and view.has_finished("a") and view.has_finished("b"):
            return "they differ" if view["a"].total != view["b"].total else None
        return None

    assert fingerprints(target) == ["totals_agree"]


@pytest.mark.parametrize(("word", "expected"), [("done", []), ("other", ["prints_done/deadlock"])])
def test_an_obligation_may_wait_for_the_exit_or_for_the_last_line(word, expected):
    target = demi.processes(
        "check", {"app": script(f"sleep 1; echo {word}", shows={"done": "done"})}
    )

    @target.eventually
    def exits(view):
        return "it still runs" if view["app"] else None

    @target.eventually
    def prints_done(view):
        return None if view["app"] and view["app"].done else "it is not done"

    assert fingerprints(target) == expected


def test_a_missing_module_is_answered_with_the_folder_option():
    failing = demi.Server(["sh", "-c", "echo No module named tasks; exit 1"])
    with pytest.raises(TargetError) as raised:
        fingerprints(demi.processes("check", {"app": failing}))
    assert "folder=" in raised.value.remedy
