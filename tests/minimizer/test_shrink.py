"""The loop that shrinks a list of steps, with rules in the place of a cluster."""

from dataclasses import replace
from types import SimpleNamespace

import pytest

from demi.core.clusters.client_lines import OK
from demi.core.clusters.triggers import AtStep, StepKind, Trigger
from demi.core.events import FILL, External, Kind
from demi.faults import kinds
from demi.faults.clusters.load import ListedOperation
from demi.history.clusters.reader import read_steady_run
from demi.history.clusters.steps import InjectionStep, OperationStep, Step, StepList, WaitStep
from demi.minimizer.clusters.edits import cut_after_damage, list_all, list_removals, list_windows
from demi.minimizer.clusters.fill_edits import (
    erase_copies,
    list_filled_windows,
    list_loads,
    spell_out_fills,
)
from demi.minimizer.clusters.plain_window import make_plain
from demi.minimizer.clusters.shrink import Edit, Shrinker, count_writes, list_fills, roll
from tests.render.test_chart import run as make_trace


def make_list(externals):
    steps = tuple(
        InjectionStep(number, number + 1, one.group, "n1", one)
        for number, one in enumerate(externals, 1)
    )
    end = Step(len(steps) + 1, len(steps) + 2, "end", "n1")
    return StepList(Step(0, 1, "start", "n1"), steps, end, has_confirmation=True)


def make_pauses(count):
    return [kinds.PAUSE.at("n1", group=f"pause {number}") for number in range(count)]


def shrink(run, fails):
    """Return the last list that has failed, and all that were tried."""
    failed, tried = [run], []

    def try_in_turn(candidates):
        for index, candidate in enumerate(candidates):
            tried.append(candidate)
            if fails(candidate):
                failed.append(candidate)
                return index
        return None

    Shrinker(try_in_turn).shrink(run, lambda steps: list_all(steps, ()))
    return failed[-1], tried


def list_groups(run):
    return [step.group for step in run.steps]


@pytest.mark.parametrize("needed", [[0], [39], [3, 30], [17, 18, 19]])
def test_only_the_needed_faults_remain(needed):
    groups = [f"pause {number}" for number in needed]
    best, _ = shrink(make_list(make_pauses(40)), lambda run: {*groups} <= {*list_groups(run)})
    assert list_groups(best) == groups


def test_an_edit_that_fails_only_at_some_moments_is_tried_at_others():
    whole = make_list(make_pauses(12))

    def fails(run):
        is_lucky = run.steps and run.steps[0].seconds % 1 > 0.5
        return is_lucky and "pause 11" in list_groups(run)

    best, _ = shrink(whole, fails)
    assert len(best.steps) < 4 and fails(best)


def test_a_list_of_which_no_edit_fails_stays_and_the_loop_ends():
    whole = make_list(make_pauses(12))
    best, tried = shrink(whole, lambda run: False)
    assert best is whole
    lists = [list_groups(run) for run in tried]
    assert all(list_groups(whole.without([group])) in lists for group in list_groups(whole))


def test_an_edit_that_changes_nothing_is_not_tried():
    def try_in_turn(candidates):
        pytest.fail("its failure is known, so the loop would never end")

    Shrinker(try_in_turn).shrink(make_list(make_pauses(2)), lambda run: [Edit("same", run)])


@pytest.mark.parametrize(("writes", "values"), [(1, [2]), (2, [2, 3]), (3, [])])
def test_a_tiny_fill_is_replaced_by_as_many_writes_to_its_server(writes, values):
    fill = External(
        Kind.INJECT, ("client",), FILL, {"server": "n1", "writes": writes}, group="fill"
    )
    run = make_list([fill, *make_pauses(1)])
    run = replace(run, steps=(replace(run.steps[0], writes=writes), run.steps[1]))
    offered = ("n2", "add"), ("n1", "read"), ("n1", "add"), ("n1", "add")
    operations = (
        OperationStep(0, 1, f"call {value}", "", ListedOperation(client, name, (value,)), None)
        for value, (client, name) in enumerate(offered)
    )
    spelled = spell_out_fills(run, replace(run, steps=tuple(operations)))
    assert [step.operation.arguments[0] for step in spelled.operations] == values
    assert bool(list_fills(spelled.steps)) == (not values)
    assert [step.seconds for step in spelled.steps] == sorted(
        step.seconds for step in spelled.steps
    )


def test_a_fill_that_only_lets_time_pass_becomes_a_wait():
    fill = External(Kind.INJECT, ("client",), FILL, {"writes": 30, "pause": 1.0}, group="fill")
    whole = make_list([fill, *make_pauses(1)]).shifted(3, 30)
    whole = replace(whole, steps=(replace(whole.steps[0], writes=30, lasted=30.0), whole.steps[1]))

    def fails(run):
        quickened = [fill for fill in list_fills(run.steps) if not fill.external.args["pause"]]
        return "pause 0" in list_groups(run) and run.steps[-1].seconds >= 30 and not quickened

    best, _ = shrink(whole, fails)
    assert list_groups(best) == ["pause 0"]


def test_a_fill_shrinks_to_the_writes_that_the_failure_needs():
    fill = External(Kind.INJECT, ("client",), FILL, {"writes": 1000, "pause": 0.0}, group="fill")
    whole = make_list([fill, *make_pauses(3)])
    whole = replace(whole, steps=(replace(whole.steps[0], writes=1000), *whole.steps[1:]))
    best, _ = shrink(whole, lambda run: sum(map(count_writes, list_fills(run.steps))) >= 300)
    (left,) = best.steps
    assert 300 <= count_writes(left) <= 300 * 8 / 7


@pytest.mark.parametrize("damage", [2, 3, 17, 38, 59])
@pytest.mark.parametrize("servers", [1, 3])
def test_a_chain_is_cut_soon_after_its_damage_also_if_only_one_leader_shows_it(damage, servers):
    whole = make_list(make_pauses(60))
    looked = []

    def is_damaged_before(move):
        looked.append(move)
        number = whole.steps.index(move)
        return number > damage and number % servers == 0

    kept = list_groups(cut_after_damage(whole, ["pause 2"], is_damaged_before))
    assert kept == list_groups(whole)[: len(kept)]
    assert damage < len(kept) <= damage + servers
    assert len(looked) <= len(whole.steps) / 3


def test_two_moves_of_a_chain_at_one_instant_are_told_apart_by_their_cues():
    steps = []
    for number, step in enumerate(make_list(make_pauses(4)).steps, 1):
        cue = Trigger(AtStep(StepKind.VOTES), number)
        steps += (
            WaitStep.for_trigger(cue, 1.0, 10 * number - 1),
            replace(step, seconds=1.0, position=10 * number),
        )
    whole = StepList(Step(0, 1, "", "n1"), tuple(steps), Step(2, 50, "", ""), True)
    kept = cut_after_damage(whole, ["pause 0"], lambda move: move.position > 20)
    assert [step.group for step in kept.injections] == ["pause 0", "pause 1"]


GROUPS = [f"pause {number}" for number in range(8)]


def make_plain_list(count):
    return make_list(make_pauses(count))


def make_chain(count):
    steps = []
    for number, step in enumerate(make_list(make_pauses(count)).steps, 1):
        wait = WaitStep.for_trigger(
            Trigger(AtStep(StepKind.VOTES), number), step.seconds, 10 * number - 1
        )
        steps += wait, replace(step, position=10 * number)
    end = Step(count + 1, 10 * count + 10, "", "")
    return StepList(Step(0, 1, "", "n1"), tuple(steps), end, has_confirmation=True)


@pytest.mark.parametrize(("make", "is_later"), [(make_chain, True), (make_plain_list, False)])
def test_only_a_short_chain_loses_single_faults_before_halves(make, is_later):
    whole = make(8)
    names = {repr(edit.steps): edit.name for edit in list_removals(whole, "faults", GROUPS, ())}
    tried = []
    Shrinker(tried.extend).find_failing(whole, list_removals(whole, "faults", GROUPS, ()))
    order = [names.get(repr(run)) for run in tried]
    assert (order.index(("faults", 2, 0)) > order.index("pause 3")) == is_later


def test_a_chain_without_its_first_moves_is_tried_only_as_a_window():
    edits = [*list_all(make_chain(4), ())]
    lists = [edit.steps for edit in edits if len(edit.steps.injections) == 2]
    last_two = [run for run in lists if run.injections[0].group == "pause 2"]
    assert {run.start.seconds for run in last_two if run.injections[0].seconds != 3} == set()
    assert any(run.start.seconds == 3 for run in last_two)


def test_no_window_is_empty():
    windows = list_windows(make_list(make_pauses(30)), ["pause 10"], may_end_early=True)
    assert min(len(window.steps.steps) for window in windows) == 1


def test_each_roll_of_a_list_gives_the_servers_other_random_numbers():
    whole = make_list(make_pauses(3))
    assert len({roll(whole, number).draws for number in range(5)}) == 5
    assert roll(whole, 0) is whole


def test_the_list_of_a_standstill_ends_with_its_faults_although_requests_go_on():
    requests = ["ext:demi_request(client)"] * 40
    trace = make_trace(["n1> ready", "n1> leads", "ext:pause(n1)", *requests])
    steps = read_steady_run(trace, 1, float("inf"))
    assert [step.external.id for step in steps.injections] == ["ext:pause(n1)#3"]
    assert steps.end.seconds == 5


def make_window_and_outages():
    restarts = [
        kind.at(server, group=f"crash {number}")
        for number, server in enumerate(["n1", "n2", "n1"])
        for kind in (kinds.CRASH, kinds.RESTART)
    ]
    whole = make_list([*restarts, *make_pauses(1)])
    return whole, whole.without(["crash 0", "crash 1", "crash 2"])


def test_a_window_that_has_nearly_failed_is_followed_by_a_restart_of_each_server():
    whole, window = make_window_and_outages()
    (longer,) = erase_copies(whole, window, bool, can_fill=False)
    assert list_groups(longer) == ["pause 0", *["crash 2 at 10"] * 2, *["crash 1 at 10"] * 2]
    assert all(step.seconds == window.end.seconds for step in longer.steps[1:])


@pytest.mark.parametrize("is_still_missing", [False, True])
def test_then_each_server_is_down_while_another_one_is_filled(is_still_missing):
    whole, window = make_window_and_outages()
    assert len([*erase_copies(whole, window, lambda run: False, can_fill=True)]) == 1

    def may_go_on(run):
        return is_still_missing or not list_fills(run.steps)

    _, first, second, *second_turns = erase_copies(whole, window, may_go_on, can_fill=True)
    _, crash, fill, restart = first.steps
    assert crash.external.nodes == restart.external.nodes == ("n1",)
    assert (fill.external.args["server"], fill.group) == ("n2", crash.group)
    earlier = first if is_still_missing else window
    assert second.steps[:-3] == earlier.steps and second.steps[-1].external.nodes == ("n2",)
    assert [run.steps[-1].external.nodes for run in second_turns] == [("n1",), ("n2",)]
    if is_still_missing:
        assert len({*list_groups(second_turns[-1])}) == 5


def test_a_load_becomes_fills_around_its_cited_operation_and_behind_its_fault_point():
    done = SimpleNamespace(status=OK, result=None)
    operations = [
        OperationStep(at, at, f"call {at}", "", ListedOperation("n2+", "add", (at,)), done)
        for at in range(2, 32)
    ]
    point = InjectionStep(25, 25, "point", "", External(Kind.INJECT, ("n1",), "fault.disk_point"))
    steps = *operations[:23], point, *operations[23:]
    run = StepList(Step(0, 1, "", ""), steps, Step(40, 40, "", ""), has_confirmation=True)
    gathered = next(list_loads(run, ["call 12"])).steps
    assert list_groups(gathered) == ["point", "load 2", "call 12", "load 13"]
    fills = [fill.external.args for fill in list_fills(gathered.steps)]
    assert [(fill["server"], fill["writes"]) for fill in fills] == [("n2", 10), ("n2", 19)]
    assert not [*list_loads(replace(run, steps=steps[:3]), ())]


def test_each_load_is_tried_alone_so_that_those_which_race_with_a_fault_can_stay():
    done = SimpleNamespace(status=OK, result=None)
    operations = [
        OperationStep(at, at, f"call {at}", "", ListedOperation("n2", "add", (at,)), done)
        for at in range(2, 32)
    ]
    pause = InjectionStep(15, 15, "pause", "", kinds.PAUSE.at("n1", group="pause"))
    steps = *operations[:13], pause, *operations[14:]
    run = StepList(Step(0, 1, "", ""), steps, Step(40, 40, "", ""), has_confirmation=True)
    _, before, after = (list_groups(edit.steps) for edit in list_loads(run, ["call 12"]))
    assert before == ["load 2", *list_groups(run)[10:]]
    assert after == [*list_groups(run)[:14], "load 16"]


def test_a_window_is_also_tried_behind_some_of_the_writes_that_it_lacks():
    done = SimpleNamespace(status=OK, result=None)
    chain = make_chain(6)
    writes = [
        OperationStep(at / 10, at, f"call {at}", "", ListedOperation("n2+8", "add", (at,)), done)
        for at in range(2, 8)
    ]
    edits = [*list_filled_windows(replace(chain, steps=(*writes, *chain.steps)), ())]
    last_two = [edit.steps for edit in edits if len(edit.steps.injections) == 3]
    assert [count_writes(run.steps[0]) for run in last_two] == [2, 3, 5, 6]
    assert not any(run.operations for run in last_two)
    assert not [*list_filled_windows(chain, ())]


def test_a_plain_window_begins_with_the_leader_and_answers_the_first_election():
    done = SimpleNamespace(status=OK, result=None)
    second_vote = Trigger(AtStep(StepKind.VOTES, nth=2), 5, pause=0.3)
    second_commit = Trigger(AtStep(StepKind.CONFIRMS, nth=2), 7)
    steps = (
        InjectionStep(1.0, 2, "pause", "n1", kinds.PAUSE.at("n3", group="pause")),
        InjectionStep(1.0, 3, "slow", "n1", kinds.SLOW_DISK.at("n2", group="slow")),
        OperationStep(2.0, 4, "call", "n1", ListedOperation("n2", "add", (1,)), done),
        WaitStep.for_trigger(second_vote, 2.5, 5),
        InjectionStep(2.5, 6, "crash", "n2", kinds.CRASH.at("n2", group="crash")),
        WaitStep.for_trigger(second_commit, 3.0, 7),
        InjectionStep(3.0, 8, "pause", "n2", kinds.RESUME.at("n3", group="pause")),
    )
    plain = make_plain(StepList(Step(1.0, 1, "", "n1"), steps, Step(4.0, 9, "", ""), True))
    pause, write, vote, _, commit, _ = plain.steps
    assert plain.hits_leader_first and plain.find_victim("pause") == "n3"
    assert write.seconds == pause.seconds
    assert (vote.trigger.after.nth, vote.trigger.pause, commit.trigger.after.nth) == (1, 0, 2)


def test_only_an_original_chain_gets_plain_windows_and_those_around_its_last_move():
    def list_heads(**options):
        windows = list_windows(make_chain(12), ["pause 3"], may_end_early=False, **options)
        return {(window.name[0], "plain" in window.name) for window in windows}

    assert {(120, True), (120, False), (40, True)} <= list_heads(has_failed=False)
    assert max(list_heads()) == (40, False)


def test_the_removals_in_place_are_followed_only_up_to_the_first_other_edit():
    run = make_list(make_pauses(3))
    shorter = run.without(["pause 0"])
    moved = shorter.shifted(0, 1.0)
    edits = {
        repr(run): Edit("first", shorter, is_in_place=True),
        repr(shorter): Edit("move", moved),
        repr(moved): Edit("second", moved.without(["pause 1"]), is_in_place=True),
    }
    shrinker = Shrinker(lambda candidates: 0)
    shrinker.shrink(run, lambda steps: filter(None, [edits.get(repr(steps))]))
    assert shrinker.follow_removals(run) == shorter
    assert list_groups(shrinker.follow_removals(moved)) == ["pause 2"]
