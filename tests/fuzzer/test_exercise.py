"""The record of a search: it merges and stores whole, and its rule errs in neither direction."""

from __future__ import annotations

import json
from dataclasses import fields, replace
from itertools import pairwise
from pathlib import Path
from typing import Any

import pytest

import demi
from demi.core.clusters.guarantees import BrokenRun, RequiredTest
from demi.core.errors import TargetError
from demi.core.exercise import ANY_FAULT, Exercise, Gap, PassedRun, UnjudgedRun, merge_exercises
from demi.core.target import TRY_SWITCHES
from demi.core.world import Reply
from demi.fuzzer.diagnostics import in_sample
from tests.fuzzer.test_tactics import program


def full_record() -> Exercise:
    """Return a record in which no field has its default."""
    special: dict[str, Any] = {
        "passed": {"digest": PassedRun(3, 1, True)},
        "unjudged": {UnjudgedRun(1, "why", "remedy")},
        "possible": {("input", "a"): 1},
        "happened": {("input", "a"): 1},
        "states": {7: 1},
        "run_digests": {7: 1},
        "replies": {Reply("add", True): 1},
        "goals": {ANY_FAULT},
        "reached": {ANY_FAULT},
        "attempts": {ANY_FAULT: 1},
        "effects": {ANY_FAULT: 1},
        "pairs": {("a", "b")},
        "fills": {(162, "")},
        "guarantees_broken": {BrokenRun("durability", 7, "nothing_lost", True)},
        "tests_required": {RequiredTest("durability", "torn a write")},
        "tests_passed": {RequiredTest("compaction", "killed a server")},
    }
    by_type = {"int": 1, "float": 1.5, "bool": True, "str": "a", "set[str]": {"a"}}
    by_type |= {"dict[str, int]": {"a": 1}, "dict[str, str]": {"a": "b"}}
    by_type |= {"tuple[str, str]": ("a", "b"), "tuple[int, int]": (3, 4)}
    return Exercise(
        **{one.name: special.get(one.name) or by_type[str(one.type)] for one in fields(Exercise)}
    )


def test_no_field_is_lost_in_a_merge_or_in_a_file() -> None:
    record = full_record()
    assert merge_exercises([Exercise(), record, Exercise()]) == record
    assert Exercise.from_saved(json.loads(json.dumps(record.to_saved()))) == record


def test_a_merge_leaves_its_parts_alone() -> None:
    record = full_record()
    whole = merge_exercises([record, record])
    assert record == full_record()
    assert (whole.runs, whole.seconds, whole.sent, whole.states) == (2, 1.5, {"a": 2}, {7: 1})


def test_the_keys_of_the_json_output_stay() -> None:
    always = {
        "runs",
        "inputs",
        "possible",
        "happened",
        "never",
        "never_reached",
        "never_entered",
        "never_applied",
        "never_shown",
        "owed",
        "logged",
        "states",
        "newest",
        "messages",
        "faults",
        "effects",
        "virtual_seconds",
        "ended",
        "final_reads",
        "unjudged",
        "missed",
        "tactics",
        "wrote",
        "pairs",
        "left_out",
        "unchecked",
        "unconfirmed",
    }
    optional = {"packets", "combinations", "control", "lease_seconds", "elections", "judged"}
    assert always <= Exercise().as_data().keys()
    assert optional.isdisjoint(Exercise().as_data())
    data = full_record().as_data()
    assert always | optional <= data.keys()
    assert json.loads(json.dumps(data)) == data
    assert data["possible"] == {"input a": 1}
    assert data["unjudged"] == [{"seed": 1, "why": "why", "remedy": "remedy", "point": ""}]


@pytest.mark.parametrize(
    ("record", "gap"),
    [
        (Exercise(unconfirmed={"Serial/x": "it did not recur"}), Gap.UNCONFIRMED),
        (Exercise(unchecked={"POST /a": "a worker died"}), Gap.UNCHECKED),
        (Exercise(races_requests=True, wrote={"POST /a"}), Gap.NO_PAIR),
        (Exercise(left_out={"POST /a": "skipped"}), None),
    ],
)
def test_the_rule(record: Exercise, gap: Gap | None) -> None:
    assert (record.inconclusive and record.inconclusive.gap) == gap


class Listener(demi.Node):
    def on_message(self, ctx: Any, sender: str, msg: object) -> None:
        pass


def rarely_talks() -> Any:
    class Caller(demi.Node):
        def on_start(self, ctx: Any) -> None:
            ctx.set_timer("call", 1.0)
            ctx.set_timer("other", 1.0)

        def on_timer(self, ctx: Any, name: str) -> None:
            if name == "call" and ctx.random.random() < 0.01:
                ctx.send("b", "hello")

    target = demi.actors("rare", {"a": Caller, "b": Listener})
    target.invariant(name="holds")(lambda view: None)
    return target


@pytest.mark.slow
def test_a_message_outside_the_sample_counts_and_no_early_look_ends_the_search(
    tmp_path: Path,
) -> None:
    from demi.engine.loading.project import Project
    from demi.engine.loading.settings import NOWHERE, Settings
    from demi.engine.prepare import prepare_hunt
    from demi.engine.searching.hunt import run_hunt

    def talks(seed: int) -> bool:
        return bool(demi.fuzz(rarely_talks(), runs=1, seed=seed).activity.sent)

    seeds = [seed for seed in range(500) if talks(seed)]
    gap, talker = max((later - earlier, later) for earlier, later in pairwise(seeds))
    number = 41
    assert gap > number and not in_sample(number)
    for runs, expected in ((number, Gap.NO_MESSAGE), (number + 1, None)):
        project = Project()
        settings = Settings(
            runs=runs, seed=talker - number, workers=1, store=NOWHERE, out=str(tmp_path)
        )
        prepared = prepare_hunt(project, project.load(rarely_talks()), settings)
        with prepared.subject:
            result = run_hunt(prepared).result
        assert (result.runs, result.blind and result.blind.gap) == (runs, expected)


COUNTER = """
total = 0
def add():
    global total
    with lock:
        total = int(total) + 1
lock = threading.Lock()
def main():
    together(add, add)
"""


@pytest.mark.slow
def test_a_single_program_needs_no_message_and_the_record_counts_its_variant(
    tmp_path: Path,
) -> None:
    target = program(tmp_path, COUNTER)
    hunt = demi.fuzz(target, runs=7, expect="crash")
    assert (hunt.exit_code, hunt.activity.tactics["statements"]) == (0, 3)
    assert not hunt.activity.left_out
    single = [demi.fuzz(target, runs=1, seed=seed, expect="crash").activity for seed in range(3)]
    assert {("statements" in one.tactics, bool(one.left_out)) for one in single} == {
        (True, False),
        (False, True),
    }


@pytest.mark.slow
def test_a_program_that_no_run_lets_end_is_not_tested(tmp_path: Path) -> None:
    hunt = demi.fuzz(program(tmp_path, COUNTER), runs=3, steps=1, expect="crash")
    gap = hunt.activity.inconclusive
    assert gap is not None and gap.gap is Gap.CUT_OFF
    assert (
        demi.fuzz(program(tmp_path, COUNTER), runs=3, steps=gap.steps, expect="crash").exit_code
        == 0
    )


@pytest.mark.slow
def test_a_variant_that_cannot_be_built_is_no_success(tmp_path: Path) -> None:
    plain = program(tmp_path, COUNTER).target

    def make(config: Any) -> Any:
        if TRY_SWITCHES in config:
            raise TargetError("cannot instrument")
        return plain.make(config)

    hunt = demi.fuzz(replace(plain, make=make), runs=7, expect="crash")
    assert (hunt.exit_code, hunt.activity.failed_tactics) == (
        5,
        {TRY_SWITCHES: "cannot instrument"},
    )
    without = demi.fuzz(
        replace(plain, make=plain.make),
        runs=7,
        expect="crash",
        settings={TRY_SWITCHES: ""},
    )
    assert without.exit_code == 0


def test_a_step_limit_that_keeps_out_every_fault_is_named_as_the_remedy() -> None:
    record = Exercise(runs=3, goals={ANY_FAULT}, step_limit=5, usual_steps=500)
    gap = record.inconclusive
    assert gap is not None and (gap.gap, gap.steps) == (Gap.NO_FAULT, 500)
