"""Each bug of benchmarks/models/protocols is reachable, and needs unusual timing or a fault.

No test here searches: the models are held out from the tuning of strategies. In a schedule, `a>b`
delivers everything in flight from a to b, `a!name` fires a timer, and `name(node;key=JSON)` is an input
or a fault. A write gets the unique value that a search would draw for it.
"""

from __future__ import annotations

import json
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from random import Random

import pytest
from protocols import TARGETS

from demi.core.events import External, Kind, parse_external
from demi.core.target import Target, configure, offer
from demi.scheduler.execute import Subject
from demi.scheduler.replay import Driver

BUGS = {bug: target for target in TARGETS for bug in target.bugs}

DEPLOY_JOB = """
    counter1>manager counter2>manager manager>counter1 manager>counter2
    counter1>manager counter2>manager source1>manager source2>manager
    manager>source1 manager>source2 source1>manager source2>manager
"""
ALIGN_BARRIERS = "source1>counter1 source1>counter2 source2>counter1 source2>counter2"
COLLECT_SNAPSHOTS = "source1>manager source2>manager counter1>manager counter2>manager"
REPAIR_PHASE = "r1>r1 r1>r2 r1>r3 r2>r1 r3>r1"

SCHEDULES = {
    # s3 keeps the epoch but not the history, and then outranks s1, which has the committed entry.
    "early-epoch": """
        s1!election s1>s2 s2>s1 write(s1) s1>s2 s2!fsync s2>s1
        s2!election s2>s3 s3>s2 s2>s3 crash(s3) restart(s3)
        s3!election s3>s1 s1>s3 write(s3) s3>s1 s1!fsync s1>s3
    """,
    # s2 promises epoch 1 twice, and then serves both of its leaders in turn.
    "lost-promise": """
        s1!election s1>s2 crash(s2) restart(s2) s3!election s3>s2 s2>s1 s2>s3
        write(s3) s3>s2 s2!fsync s2>s3
        write(s1) s1!ping s1>s2 s2>s1 s1>s2 s2!fsync s2>s1
    """,
    # b2 restarts before it learns of the commit, and is then elected.
    "watermark-truncation": """
        write(b1) b2!fetch b3!fetch b2>b1 b3>b1 b1>b2 b1>b3 b2!fetch b3!fetch b2>b1 b3>b1
        crash(b2) restart(b2) controller!b1 controller!b3 controller>b2 write(b2)
    """,
    # b1 commits alone while the controller adds b2, which is then elected.
    "ignored-joiner": """
        controller!b2 controller!b3 controller>b1 b2!fetch b2>b1 write(b1)
        b1>controller controller!b1 controller>b2 write(b2)
    """,
    # The hint for r3 is replayed after the value has been deleted and the tombstone purged.
    "immortal-hints": f"""
        crash(r3) request(r1;key="x";live=true) r1>r2 r1>r3 r2>r1 r1!write_timeout restart(r3)
        request(r1;key="x";live=false) r1!repair {REPAIR_PHASE} {REPAIR_PHASE}
        r1>r1 r1!handoff r1>r3
    """,
    # r3 misses both the deletion and the stream that would have repaired it.
    "partial-repair": f"""
        request(r1;key="x";live=true) r1>r2 r1>r3
        cut(r1,r3) request(r1;key="x";live=false) r1>r3 heal(r1,r3)
        r1!repair {REPAIR_PHASE} r1!repair_timeout r1>r1
    """,
    # c1 loses partition 0 to c2 for one generation, and resumes where it was.
    "stale-ownership": """
        produce(broker;partition=0;records=3)
        c1!heartbeat c1>broker broker!rebalance broker>c1 c1!poll c1>broker broker>c1
        c2!heartbeat c2>broker broker!rebalance broker>c2 c2!poll c2>broker broker>c2
        c2!poll c2>broker broker>c2 c2!poll c2>broker broker>c2 c2>broker broker!flush
        c1!heartbeat c1>broker broker>c1 c1>broker broker!rebalance broker>c1
        c1!poll c1>broker broker>c1 c1>broker broker!flush
    """,
    # c2 reads the offset while the commits of c1 are pending.
    "unstable-offsets": """
        produce(broker;partition=0;records=3)
        c1!heartbeat c1>broker broker!rebalance broker>c1 c1!poll c1>broker broker>c1
        c1!poll c1>broker broker>c1 c1!poll c1>broker broker>c1 c1>broker
        c2!heartbeat c2>broker broker!rebalance broker>c2 c2!poll c2>broker broker>c2
        broker!flush c2!poll c2>broker broker>c2 c2>broker broker!flush
    """,
    # The open on rs1 times out and is withdrawn, but finishes all the same.
    "uncancelled-open": """
        rs1>master rs2>master master>rs1 master!a master>rs1 rs1>master master>rs2 rs2!a rs1!a
    """,
    # The master forgets that rs2 is opening the region, and gives it to rs1.
    "unlogged-open": """
        rs2>master rs1>master master>rs2 crash(master) restart(master)
        rs1!heartbeat rs1>master master>rs1 rs1!a rs2!a
    """,
    # source2 misses the first trigger, so its second barrier meets the first one of source1.
    "leaked-alignment": f"""
        {DEPLOY_JOB} manager!checkpoint manager>source1
        cut(manager,source2) manager>source2 heal(manager,source2) append(source1)
        manager!checkpoint manager>source1 manager>source2 {ALIGN_BARRIERS} {COLLECT_SNAPSHOTS}
    """,
    # counter1 is restored from the old checkpoint, and the other tasks from the late one.
    "late-checkpoint": f"""
        {DEPLOY_JOB} append(source1) manager!checkpoint manager>source1 manager>source2
        {ALIGN_BARRIERS} manager!liveness manager!liveness
        counter1!heartbeat counter1>manager source1>manager source2>manager counter2>manager
        counter1!heartbeat counter2!heartbeat source1!heartbeat source2!heartbeat {DEPLOY_JOB}
        manager!checkpoint manager>source1 manager>source2 {ALIGN_BARRIERS} {COLLECT_SNAPSHOTS}
    """,
}


@contextmanager
def start_run(target: Target, bug: str, **settings: str) -> Iterator[Driver]:
    with Subject(target, configure(target, bug, settings)) as subject:
        yield Driver(subject)


def parse_schedule(schedule: str) -> list[str | tuple[int, External]]:
    """Return the steps of a schedule. An input or fault comes with the number of its item."""
    steps: list[str | tuple[int, External]] = []
    counts: Counter[str] = Counter()
    number = -1
    for word in schedule.split():
        if "(" not in word:
            steps.append(word)
            continue
        stem, *pairs = word.removesuffix(")").split(";")
        number += not stem.startswith(("restart", "heal"))
        args = {key: json.loads(value) for key, value in (pair.split("=") for pair in pairs)}
        if stem.startswith("write"):
            args = {"value": number}
        counts[stem] += 1
        steps.append((number, parse_external(f"ext:{stem})#{counts[stem]}", args or None)))
    return steps


def follow(driver: Driver, schedule: str) -> list[str]:
    """Execute a schedule up to the first violation, and return the steps that were impossible."""
    skipped = []
    for step in parse_schedule(schedule):
        if driver.violation:
            break
        if not isinstance(step, str):
            driver.take(step[1].id, step[1].args)
            continue
        is_timer = "!" in step
        prefix = step + ("#" if is_timer else ":")
        before = len(driver.entries)
        while not driver.violation and (ids := [e for e in driver.enabled if e.startswith(prefix)]):
            driver.take(ids[0])
            if is_timer:
                break
        if len(driver.entries) == before:
            skipped.append(step)
    return skipped


def test_each_of_twelve_bugs_has_a_schedule_and_is_off_by_default() -> None:
    assert [len(target.bugs) for target in TARGETS] == [2] * 6
    assert sorted(BUGS) == sorted(SCHEDULES) and len(BUGS) == 12
    assert not any(value for target in TARGETS for value in target.defaults.values())


@pytest.mark.parametrize("bug", BUGS)
def test_the_schedule_breaks_the_buggy_variant(bug: str) -> None:
    with start_run(BUGS[bug], bug) as driver:
        assert follow(driver, SCHEDULES[bug]) == []
        assert driver.violation is not None
        assert driver.violation.fingerprint.startswith(BUGS[bug].bugs[bug].finds)


@pytest.mark.parametrize("bug", BUGS)
def test_the_schedule_does_not_break_the_correct_variant(bug: str) -> None:
    with start_run(BUGS[bug], "") as driver:
        follow(driver, SCHEDULES[bug])
        assert driver.violation is None


@pytest.mark.parametrize("bug", BUGS)
def test_the_profile_can_draw_the_inputs_and_faults_of_the_schedule(bug: str) -> None:
    target = BUGS[bug]
    config = configure(target, bug)
    profile = target.profile(config)
    below = Random(0).randrange
    with Subject(target, config) as subject:
        names = subject.world.names
    for step in parse_schedule(SCHEDULES[bug]):
        if not isinstance(step, str):
            number, wanted = step
            assert number < profile.items[1]
            assert any(
                (event.stem, event.args) == (wanted.stem, wanted.args)
                for _ in range(500)
                for choice in profile.choices
                for event in offer(choice, below, names, number)
            ), wanted


@pytest.mark.slow_after(2)
@pytest.mark.parametrize("bug", BUGS)
def test_the_bug_does_not_show_in_an_undisturbed_run(bug: str) -> None:
    """There is no fault, timers fire on time, and each input arrives when no message is in flight."""
    target = BUGS[bug]
    choices = target.profile(configure(target, bug)).choices
    below = Random(0).randrange
    counts: Counter[str] = Counter()
    with Subject(target, configure(target, bug, {"timers": "ordered"})) as subject:
        driver = Driver(subject)
        for number in range(10):
            for _ in range(30):
                driver.take(driver.enabled[0])
            while "!" not in driver.enabled[0]:
                driver.take(driver.enabled[0])
            events = (e for c in choices for e in offer(c, below, subject.world.names, number))
            event = next(event for event in events if event.kind == Kind.INJECT)
            counts[event.stem] += 1
            driver.take(f"{event.stem}#{counts[event.stem]}", event.args)
        assert driver.violation is None
