"""Random transactions of both kinds: what is wrong with them at each level, beside brute force."""

from __future__ import annotations

import random
import re
from collections import Counter
from dataclasses import replace
from itertools import permutations
from typing import Any

import pytest

from demi.history.anomaly_report import report_anomaly
from demi.history.cycles import COMMITTED, SERIALIZABLE, SNAPSHOT, STRICT, STRONG_SNAPSHOT
from demi.history.invariants import (
    Database,
    find_anomalies,
    find_fractured_reads,
    find_order,
    find_serial_order,
)
from demi.history.linearizability import Judgement
from demi.history.operations import FAIL, INFO, OK, Operation
from demi.history.register_order import RegisterOrderSearch
from demi.history.transactions import APPEND, READ, WRITE

MODEL = Database()


def random_transactions(draw: random.Random, verb: str) -> list[Operation]:
    """Two to four transactions over two keys, told what one order gives, but for answers made up at times."""
    state, fresh, found = MODEL.initial, 0, []
    for number in range(draw.randrange(2, 5)):
        asked: list[tuple[str, str, Any]] = []
        for _ in range(draw.randrange(1, 4)):
            fresh += 1
            step = (verb, draw.choice("xy"), fresh)
            asked.append(step if draw.random() < 0.5 else (READ, draw.choice("xy"), None))
        status = draw.choices([OK, INFO, FAIL], [8, 1, 1])[0]
        told = tuple(asked)
        if status != FAIL and draw.random() < 0.9:
            state, answer = MODEL.apply(state, "txn", told)
            told = tuple(
                (f, key, gave if f == READ else value)
                for (f, key, value), gave in zip(asked, answer, strict=True)
            )
        call, back = 10 * number - draw.randrange(25), 10 * number + draw.randrange(1, 25)
        result = told if status == OK else None
        found.append(Operation(str(number), "txn", tuple(asked), result, status, call, back))
    if draw.random() < 0.5:  # one read is told an earlier value
        at = draw.randrange(len(found))
        if found[at].result:
            steps = [
                (f, k, (v[:-1] if isinstance(v, tuple) else None) if f == READ else v)
                for f, k, v in found[at].result
            ]
            found[at] = replace(found[at], result=tuple(steps))
    return apart(found)


def apart(found: list[Operation]) -> list[Operation]:
    """By begin, with each begin and end at a position of its own."""
    ends = sorted(
        [(one.call, i, 0) for i, one in enumerate(found)]
        + [(one.back or 0, i, 1) for i, one in enumerate(found)]
    )
    at = {(i, end): position for position, (_, i, end) in enumerate(sorted(ends))}
    placed = [
        replace(one, call=at[i, 0], back=None if one.status == INFO else at[i, 1])
        for i, one in enumerate(found)
    ]
    return sorted(placed, key=lambda one: one.call)


def allowed(operations: list[Operation], level: str) -> bool:
    """Brute force: every subset of those of unknown outcome, in every order of commits."""
    loose = [one for one in operations if one.status == INFO]
    for chosen in range(1 << len(loose)):
        used = [one for one in operations if one.status == OK]
        used += [one for i, one in enumerate(loose) if chosen >> i & 1]
        if any(explains(order, level) for order in permutations(used)):
            return True
    return False


def explains(order: tuple[Operation, ...], level: str) -> bool:
    """Does each transaction read what the level lets it read, if they commit in this order?

    Strictly: all that is committed.  Under snapshot isolation: all that was at one moment before, since when
    nobody committed to a key that it writes.  Read committed: for each read another moment.
    """
    states: list[dict[str, Any]] = [{}]
    for at, one in enumerate(order):
        if level in (STRICT, STRONG_SNAPSHOT) and any(
            other.back is not None and other.back < one.call for other in order[at + 1 :]
        ):
            return False
        steps, now = one.result or one.argument, states[-1]
        wrote = {key for f, key, _ in steps if f != READ}
        ended = [n for n, other in enumerate(order, 1) if (other.back or one.call) < one.call]
        oldest = max(ended, default=0) if level == STRONG_SNAPSHOT else 0
        free = [s for s in states[oldest:] if all(s.get(key) == now.get(key) for key in wrote)]
        snapshots = [[state] for state in free]
        moments = {COMMITTED: [states], SNAPSHOT: snapshots, STRONG_SNAPSHOT: snapshots}.get(
            level, [[now]]
        )
        if one.result and not any(reads_from(steps, some, now) for some in moments):
            return False
        states.append(dict(MODEL.apply(frozenset(now.items()), "txn", steps)[0]))
    return True


def reads_from(steps: Any, states: list[dict[str, Any]], now: dict[str, Any]) -> bool:
    """Is each read answered from one of these states, or else from its own writes upon `now`?"""
    own: dict[str, Any] = {}
    for f, key, value in steps:
        if f == WRITE:
            own[key] = value
        elif f == APPEND:
            own[key] = (*own.get(key, now.get(key, ())), value)
        elif (value or None) not in (
            [own[key]] if key in own else [state.get(key) for state in states]
        ):
            return False
    return True


def forgetful_transactions(draw: random.Random, verb: str) -> list[Operation]:
    """Like them, but each transaction, and at times each of its reads, sees an earlier state."""
    states: list[dict[str, Any]] = [{}]
    found, fresh = [], 0
    for number in range(draw.randrange(2, 5)):
        seen, apart, own, told = draw.choice(states), draw.random() < 0.4, {}, []
        for _ in range(draw.randrange(1, 4)):
            key = draw.choice("xy")
            if draw.random() < 0.5:
                fresh += 1
                before = own.get(key, states[-1].get(key, ()))
                own[key] = fresh if verb == WRITE else (*before, fresh)
                told.append((verb, key, fresh))
            else:
                source = {**(draw.choice(states) if apart else seen), **own}
                told.append((READ, key, source.get(key, None if verb == WRITE else ())))
        states.append({**states[-1], **own})
        steps = tuple(told)
        found.append(Operation(str(number), "txn", steps, steps, OK, number, 100 + number))
    return found


@pytest.mark.parametrize("verb", [APPEND, WRITE])
def test_anomalies_are_real_and_the_search_finds_what_they_miss(verb: str) -> None:
    draw, seen = random.Random(verb), {"both": 0, "search alone": 0, "holds": 0}
    for _ in range(600):
        operations = random_transactions(draw, verb)
        expected = allowed(operations, STRICT)
        anomalies = find_anomalies(operations, STRICT)
        answer = find_order(operations, 10).answer
        assert answer is (Judgement.YES if expected else Judgement.NO), operations
        assert not (anomalies and expected), (anomalies, operations)
        seen["holds" if expected else "both" if anomalies else "search alone"] += 1
    assert seen["both"] > 50 and seen["holds"] > 50, seen
    assert seen["search alone"] < seen["both"] / 10, seen


@pytest.mark.slow_after(1)
@pytest.mark.parametrize("verb", [APPEND, WRITE])
@pytest.mark.parametrize("level", [COMMITTED, SNAPSHOT, STRONG_SNAPSHOT, "serializable"])
def test_each_level_forbids_only_what_no_order_of_commits_gives(verb: str, level: str) -> None:
    """What is missed depends on the order of writes that nobody read."""
    draw, seen = random.Random(verb), {"found": 0, "missed": 0, "holds": 0}
    for number in range(800):
        make = random_transactions if number % 2 else forgetful_transactions
        operations = make(draw, verb)
        holds = allowed(operations, level)
        anomalies = find_anomalies(operations, level) or find_fractured_reads(operations, level)
        assert not (anomalies and holds), (anomalies, operations)
        seen["holds" if holds else "found" if anomalies else "missed"] += 1
    assert seen["found"] > 30 and seen["missed"] < seen["found"] / 4, seen


def make_blind_writes(draw: random.Random) -> list[Operation]:
    """Return writers of two keys and readers of any two values, which leave the order of writes open."""
    keys = "xyz"[: draw.randrange(2, 4)]
    transactions = [
        tuple((WRITE, key, value) for key in draw.sample(keys, 2)) for value in range(1, 4)
    ]
    versions = [(READ, key, value) for steps in transactions for _, key, value in steps]
    for value in range(4, draw.randrange(5, 7)):
        first = draw.choice(versions)
        second = draw.choice([read for read in versions if read[1] != first[1]])
        write = [(WRITE, draw.choice(keys), value)] * draw.randrange(2)
        transactions.append((first, second, *write))
        versions += [(READ, key, value) for _, key, _ in write]
    return [
        Operation(str(number), "txn", steps, steps, OK, number, 100 + number)
        for number, steps in enumerate(transactions)
    ]


@pytest.mark.slow
def test_each_verdict_on_serializability_is_that_of_all_serial_orders() -> None:
    draw = random.Random(1)
    deciders = Counter[str]()
    for number in range(2000):
        if number % 3:
            make = random_transactions if number % 3 == 1 else forgetful_transactions
            operations = make(draw, draw.choice([APPEND, WRITE]))
        else:
            operations = make_blind_writes(draw)
        holds = allowed(operations, SERIALIZABLE)
        if find_anomalies(operations, SERIALIZABLE):
            decider = "anomaly"
        else:
            # The search must be right by itself, also where a fractured read would spare it.
            answer = find_serial_order(operations, 10)
            assert answer is (Judgement.YES if holds else Judgement.NO), operations
            is_fractured = find_fractured_reads(operations, SERIALIZABLE)
            decider = "fracture" if is_fractured else answer.value
        assert holds == (decider == "holds"), operations
        deciders[decider] += 1
    assert len(deciders) == 4 and min(deciders.values()) >= 5, deciders


def test_a_search_without_a_budget_gives_no_verdict() -> None:
    steps = [((WRITE, "x", 1),), ((WRITE, "x", 2),), ((READ, "x", 1),)]
    operations = [
        Operation("c", "txn", txn, txn, OK, 2 * n, 2 * n + 1) for n, txn in enumerate(steps)
    ]
    assert RegisterOrderSearch(operations).run(0) is None
    assert RegisterOrderSearch(operations).run(100) is True


@pytest.mark.parametrize("verb", [APPEND, WRITE])
def test_each_read_that_a_report_states_is_in_the_history(verb: str) -> None:
    draw, checked = random.Random(verb), 0
    for make in (random_transactions, forgetful_transactions) * 150:
        operations = make(draw, verb)
        for anomaly in find_anomalies(operations):
            report = report_anomaly(anomaly, operations)
            for _, text, _ in report.rows:
                if claim := re.match(
                    r"T(\d) read (?:T\d's (\d+) in )?([xy])(?: (before|without) T\d's (\d+))?[.,]",
                    text,
                ):
                    number, first, key, relation, second = claim.groups()
                    steps = report.transactions[int(number) - 1].result
                    reads = [
                        re.findall(r"\d+", str(v)) for f, k, v in steps if (f, k) == (READ, key)
                    ]
                    expected = [*filter(None, [first, relation == "before" and second])]
                    assert expected in [
                        [v for v in read if v in (first, second)] for read in reads
                    ], report
                    checked += 1
    assert checked > 10
