"""Final reads, several sets of inputs, the time limit, and explorations that an earlier release saved."""

from __future__ import annotations

import pytest

import demi
from demi.core.events import Program, number
from demi.core.target import Target, as_target, configure
from demi.dpor import tally
from demi.dpor.bounds import Bounds
from demi.dpor.explore import explore
from demi.engine.explore import explore_target, vary_inputs
from demi.engine.loading.loader import LoadedTarget
from demi.scheduler.execute import Subject


class Replica(demi.Node):
    """Passes a value on, at once or from a timer, and keeps whichever arrives last."""

    def __init__(self, is_late: bool) -> None:
        self.is_late, self.value, self.read = is_late, 0, None

    def on_message(self, ctx, sender, msg) -> None:
        if msg[0] == "read":
            self.read = self.value
            return
        self.value = msg[1]["value"]
        if msg[0] == "put" and self.is_late:
            ctx.set_timer("copy", 1)
        elif msg[0] == "put":
            self.on_timer(ctx, "copy")

    def on_timer(self, ctx, name) -> None:
        ctx.send(ctx.peers[0], ("copy", {"value": self.value}))


def replicas(is_late: bool = False) -> Target:
    reads = [demi.Wait(), demi.input("a", "read"), demi.input("b", "read")]
    made = demi.actors("replicas", dict.fromkeys("ab", lambda: Replica(is_late)), postfix=reads)

    @made.input("a", "b", value=lambda draw: draw.number + 1)
    def put(value):
        return "put", {"value": value}

    @made.input("a", "b", weight=0)
    def read():
        return ("read",)

    @made.invariant
    def agree(view):
        seen = view["a"].read, view["b"].read
        return None if None in seen or seen[0] == seen[1] else "the final reads differ"

    return as_target(made)


def explored(target: Target, inputs: list[demi.External], **options):
    reads = demi.input("a", "read"), demi.input("b", "read")
    with Subject(target, configure(target)) as subject:
        return explore(subject, Program(number([*inputs, *reads])), final_inputs=2, **options)


def put(node: str, value: int) -> demi.External:
    return demi.input(node, "put", {"value": value})


@pytest.mark.parametrize("algorithm", ["naive", "classic", "source", "optimal", "stateful"])
def test_final_reads_come_after_everything_else(algorithm: str) -> None:
    alone = explored(replicas(), [put("a", 1)], algorithm=algorithm)
    assert alone.complete and not alone.violations and alone.depth == 4
    crossing = explored(replicas(), [put("a", 1), put("b", 2)], algorithm=algorithm)
    ((violation, choices),) = crossing.violations
    assert violation.invariant == "agree" and [one.label for one in choices[-2:]] == ["read"] * 2


def test_they_wait_for_a_timer_that_a_bound_holds_back() -> None:
    result = explored(replicas(is_late=True), [put("a", 1)], bounds=Bounds(timers=0))
    assert not result.violations and result.limit == "timers"


def test_each_set_of_inputs_differs_and_ends_with_the_postfix() -> None:
    target = replicas()
    loaded = LoadedTarget(target, "replicas", "replicas")
    with Subject(target, configure(target)) as subject:
        jobs = vary_inputs(lambda seed: explore_target(loaded, subject, seed, 2), 0, 3)
    nodes = {
        tuple(sorted((one.nodes, str(one.args)) for one in job.program.externals())) for job in jobs
    }
    assert len(nodes) == 3
    assert all(job.final_inputs == 2 and "read" in job.input_ids[-1] for job in jobs)


@pytest.mark.parametrize("algorithm", ["source", "optimal"])
def test_the_time_limit_ends_a_run_and_the_rest_resumes(algorithm: str, monkeypatch) -> None:
    inputs = [put("a", 1), put("b", 1)]
    whole = explored(replicas(), inputs, algorithm=algorithm)
    monkeypatch.setattr(tally, "GRACE_SECONDS", 0.0)
    part = explored(replicas(), inputs, algorithm=algorithm, seconds=tally.OVER)
    assert part.ended is tally.SearchEnd.SECONDS and (part.executions, part.depth) == (0, 1)
    rest = explored(replicas(), inputs, resume=part.resume)
    assert rest.complete and rest.executions == whole.executions
