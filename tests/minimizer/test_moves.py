"""The short chains that the minimizer makes of a long one's moves."""

from dataclasses import replace
from random import Random

from demi.core.clusters.cues import After, AtStep, Cue, StepKind
from demi.faults import kinds
from demi.faults.clusters.load import WRITE, request_operation
from demi.faults.clusters.plan import Injection
from demi.minimizer.clusters.moves import MAX_TAIL_MOVES, Moves
from demi.scheduler.clusters.orders import AwaitEvent

ROUNDS = 20


def make_chain():
    """Each new leader gets a write, and is paused once it confirms that. The last one then resumes."""
    injections = []

    def add(seconds, kind, *externals):
        cue = Cue(AtStep(kind), len(injections), "n1", "n2")
        for external in externals:
            numbered = replace(external, cue=cue, nth=len(injections) + 1)
            injections.append(Injection(numbered, After(seconds, len(injections))))

    for number in range(ROUNDS):
        add(number, StepKind.TAKES_OVER, request_operation("n1", WRITE))
        repairs = [kinds.RESUME.at("n1", group=f"fault#{number - 1}")] if number else []
        add(
            number + 0.1, StepKind.CONFIRMS, *repairs, kinds.PAUSE.at("n1", group=f"fault#{number}")
        )
    return Moves(injections, ROUNDS)


def draw(chain, count=200):
    random = Random(1)
    return [chain.draw_short_chain(random) for _ in range(count)]


def is_pause(injection):
    return injection.external.stem == kinds.PAUSE.at("n1").stem


def test_each_fault_lasts_until_the_next_one_that_is_kept():
    for kept in draw(make_chain()):
        faults = [one for one in kept if one.external.group]
        assert is_pause(kept[0]) and is_pause(faults[-1])
        for fault, repair, later in zip(faults[::2], faults[1::2], faults[2::2], strict=False):
            assert repair.external.group == fault.external.group
            assert is_pause(later) and repair.shares_cue(later)


def test_short_chains_end_alike_and_begin_with_moves_from_anywhere():
    chain = make_chain()
    drawn = draw(chain)
    assert {kept[-1].name for kept in drawn} == {chain.injections[-1].name}
    assert len({kept[0].name for kept in drawn}) > ROUNDS * 0.75
    assert max(sum(map(is_pause, kept)) for kept in drawn) <= MAX_TAIL_MOVES // 2 + 2
    assert drawn == draw(make_chain())


def test_a_script_waits_once_for_each_move_but_the_first():
    chain = make_chain()
    for kept in draw(chain, 20):
        waits = [one for one in chain.write_on_healthy(kept, 0) if isinstance(one, AwaitEvent)]
        assert [one.cue for one in waits] == [*dict.fromkeys(one.cue for one in kept)][1:]
