"""Recorded requests of several clients, against all orders of all of them."""

from __future__ import annotations

import itertools
from random import Random

import pytest

from demi.history.request_history import AnsweredRequest, HistoryJudge, HistoryLimit, parts_of
from demi.history.serial import HttpResult, ServiceRun


def answer(state, request):
    """Accounts that begin with nothing; a payment says what there is then, a look changes nothing."""
    name = request["path"]
    if request["method"] == "POST":
        if request["body"] < 0 and state.get(name, 0) + request["body"] < 0:
            return 409, "too little"
        state[name] = state.get(name, 0) + request["body"]
        return 200, {"ok": True}
    return 200, {"balance": state.get(name, 0)}


def run(program, order, how):
    state = {}
    asked = [*program.first, *(program.at_once[at] for at in order), *program.then]
    told = [HttpResult(one["operation"], *answer(state, one)) for one in asked]
    return ServiceRun(tuple(told), (), ())


def recording(random):
    """Requests at random times, each answered by what is there at a moment in between; some wrongly."""
    times, clock = [], 1
    for _ in range(6):
        begin = clock + random.randrange(6)
        times.append((begin, begin + random.randrange(1, 9)))
        clock = begin + random.randrange(1, 7)
    state, found = {}, {}
    for at in sorted(range(6), key=lambda one: random.uniform(*times[one])):
        method, path = random.choice(("POST", "POST", "GET")), random.choice(("/a", "/b"))
        request = {
            "method": method,
            "path": path,
            "operation": f"{method} {path}",
            "at": at,
            "made": [],
        }
        if method == "POST":
            request["body"] = random.choice((1, 2, -1))
        status, body = answer(state, request)
        if method == "GET" and random.random() < 0.3:
            body = {"balance": body["balance"] + random.choice((-1, 1))}
        told = HttpResult(request["operation"], status, body, *times[at])
        found[at] = AnsweredRequest(request, told)
    return [found[at] for at in range(6)]


def some_order(history):
    """By brute force.  A request that was refused may have done nothing at any time."""
    for order in itertools.permutations(history):
        if any(b.answer.answered < a.answer.sent for a, b in itertools.combinations(order, 2)):
            continue
        state = {}
        if all(
            answer(state, one.request) == (one.answer.status, one.answer.body)
            for one in order
            if one.answer.status != 409
        ):
            return True
    return False


@pytest.mark.slow
def test_the_verdict_is_that_of_all_orders():
    verdicts = {True: 0, False: 0}
    for seed in range(400):
        history = recording(Random(seed))
        parts = parts_of(history)
        assert [one for part in parts for one in (*part.at_once, *part.then)] == history
        if any(len(part.at_once) > 5 for part in parts):
            continue
        expected = some_order(history)
        assert (HistoryJudge(run, 10**6).explain(parts) is None) == expected, seed
        verdicts[expected] += 1
    assert min(verdicts.values()) > 50


def test_the_budget_ends_the_search():
    with pytest.raises(HistoryLimit):
        HistoryJudge(run, 5).explain(parts_of(recording(Random(1))))
