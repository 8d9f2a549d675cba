"""A story tells what was observed, also for the traces in `stories/`, which 0.9.0 has recorded."""

import re
from dataclasses import replace
from pathlib import Path

import pytest
from msgspec import structs

from demi.cli.line_watching import list_story, select_story_steps
from demi.debugger.line_watch.question import Place, Question
from demi.render.clusters.chart.model import chart_of
from demi.render.clusters.chart.story import format_story, tell_story
from demi.render.clusters.messages.observed_steps import ObservedSteps, find_call_steps
from demi.render.clusters.watch_hint import suggest_watch_options
from demi.render.outline import outline
from demi.trace.codec import load

STORIES = Path(__file__).with_name("stories")


def read(name):
    return load(STORIES / f"{name}.jsonl.gz")


def list_steps(trace):
    return [event.text for event in tell_story(chart_of(trace)) if event.number]


def edit_entries(trace, edit):
    return replace(trace, entries=tuple(map(edit, trace.entries)))


@pytest.mark.parametrize("answer", ["no", "yes"])
def test_an_answer_is_quoted_and_not_called_a_vote(answer):
    def set_answer(entry):
        if entry.id != "n2>n1:datagram#1":
            return entry
        (sent,) = entry.extra["undelivered"]
        extra = {**entry.extra, "undelivered": [{**sent, "msg": f"{answer} 0 1"}]}
        return structs.replace(entry, extra=extra)

    trace = edit_entries(read("refused-vote"), set_answer)
    assert trace.violation.fingerprint == "crash/exit 2@store"
    assert list_steps(trace) == [
        "1. the messages from n3 (leader) to n2 are blocked",
        f"2. n1 answers n2: {answer} 0 1",
        "3. n1 crashes, and restarts at once",
        "4. n1 fails by itself",
    ]


def test_a_wait_is_told_at_its_own_step_after_earlier_events_are_removed():
    trace = read("refused-vote")
    shorter = replace(trace, entries=trace.entries[2:])
    assert list_steps(shorter) == list_steps(trace)


def test_the_wrong_operation_is_told_where_it_began_and_where_it_ended():
    assert list_steps(read("read-through-cut")) == [
        "1. read(k1) is sent to n2, and waits",
        "2. the link between n1 and n2 is cut",
        "3. the link between n1 and n2 heals",
        "4. n2 read(k1): - 700011  expected",
    ]


def test_an_operation_that_a_repair_overtakes_by_a_moment_says_so():
    trace = read("deposed-leader")
    assert re.fullmatch(r"3\. read\(k1\) on n2: 700011 after \d+ ms", list_steps(trace)[2])
    calls = chart_of(trace).operations
    (call,) = (call for call in calls if call.step > 690 and call.server == "n2")
    entries = [*trace.entries]
    entries.insert(701, entries.pop(call.step - 1))
    assert list_steps(replace(trace, entries=tuple(entries)))[2] == "3. read(k1) on n2: 700011"


def test_requests_that_cannot_be_told_apart_are_all_kept_as_possible_ones():
    trace = read("read-through-cut")
    chart = chart_of(trace)
    call = chart.wrong.operation
    (request,) = find_call_steps(chart, call).requests
    entries = [*trace.entries]
    entries[request] = structs.replace(entries[request - 1], id="client>n2:read#999")
    other = replace(call, client="n2+1")
    crowded = replace(
        chart, trace=replace(trace, entries=tuple(entries)), operations=[*chart.operations, other]
    )
    assert [*ObservedSteps(crowded).describe_wrong_call()][:2] == [
        (step, "n2 gets a request that may belong to read(k1)") for step in (request, request + 1)
    ]


def test_a_short_screen_keeps_each_step_and_the_election_in_rows_of_their_own():
    trace = read("deposed-leader")
    rows = [row.text[10:].strip() for row in format_story(chart_of(trace), 200, 3)]
    assert [row for row in rows if row[0].isdigit()] == list_steps(trace)
    assert rows[2] == "n2 logs that it leads"
    assert "4. read(k1) is sent to n1, and waits" in rows


def test_the_outline_has_the_failing_request_and_the_message_on_which_it_was_answered():
    shown = outline(read("deposed-leader"))
    assert shown.pinned == {699, 753} and shown.pinned <= shown.steps
    assert shown.notes[699][0].endswith("n1 gets read(k1)")
    assert "n1 answers read(k1) after a message from n2: POST /append" in shown.notes[753][0]


def test_the_step_of_an_operation_is_watched_from_its_beginning_to_its_end():
    story = list_story(read("deposed-leader"))
    for step in "4", "7":
        question = select_story_steps(Question(Place("main.go", 1, 1)), story, step)
        assert question.first_step < 699 and (question.last_step or 766) >= 753


@pytest.mark.parametrize("name", ["read-through-cut", "deposed-leader"])
def test_no_place_to_watch_is_guessed_without_copies_or_a_lead(name):
    assert suggest_watch_options(read(name)) == []
