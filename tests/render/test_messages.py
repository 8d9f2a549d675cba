"""Which messages between servers the views show, and what they say about them."""

from dataclasses import replace

import pytest
from msgspec import structs

from demi.core.invariant import Detail, Verdict, Violation
from demi.render.clusters.chart.model import chart_of
from demi.render.clusters.messages.lines import describe_messages
from demi.render.clusters.messages.selection import MAX_EXCHANGES
from demi.render.lanes import rows
from demi.trace.masking import mask_trace
from demi.trace.model import Entry, Footer, RunHeader, Trace

CRASH = Entry("ext:crash(n3)")


def run(*entries):
    """Return a trace that loses 700001, with a step each second. A cause is the step before by default."""
    numbered = []
    for step, entry in enumerate([Entry("n1!clock"), *entries, Entry("client!clock")], 1):
        cause = entry.cause or (numbered[-1].id if ">" in entry.id else "")
        extra = {**entry.extra, "time": step}
        numbered.append(structs.replace(entry, id=f"{entry.id}#{step}", cause=cause, extra=extra))
    violation = Violation("consistent", Detail(("n1",), "700001 is lost"), len(numbered) - 1)
    header = RunHeader("t", {}, ("n1", "n2", "n3", "client"), strategy="episodes", parent="0")
    return Trace(header, (*numbered,), Footer(Verdict.VIOLATED, "", len(numbered), violation))


def message(label, content, link="n1>n2", **extra):
    return Entry(f"{link}:{label}", msg=content, extra=extra)


def chosen(trace):
    lines = describe_messages(chart_of(trace)).lines
    return [line.text for step in sorted(lines) for line in lines[step]]


def test_a_value_is_followed_once_and_each_shape_is_new_after_a_fault():
    beats = [message("beat", {"term": term}) for term in (1, 2, 3)]
    write = message("append", {"value": 700001})
    others = message("append", {"value": 17000010}), message("add", 700001, "client>n1")
    reply = message("ack", {"ok": True}, "n2>n1")
    assert chosen(run(beats[0], *others, write, reply, write, CRASH, *beats[1:])) == [
        "append (with 700001; sent 1.0 s earlier) value=700001",
        "ack (sent 1.0 s earlier) ok=True",
        "beat (sent 1.0 s earlier) term=2",
    ]


def test_of_too_many_shapes_the_rarest_stay():
    routine = [message("k" * size, "x") for size in range(1, MAX_EXCHANGES + 5)]
    texts = chosen(run(*routine, CRASH, *routine, message("vote", "x")))
    assert len(texts) == MAX_EXCHANGES and texts[-1].startswith("vote")


def test_opaque_messages_of_one_size_differ_by_their_sender_and_keep_their_bytes():
    def sent_by(function, counter):
        frame = {"file": "Peer.java", "line": 1, "function": f"org.Peer.{function}"}
        location = {"kind": "sent", "node": "n1", "task": "", "frames": [frame]}
        return message("chunk", f"0000000{counter}", sender=function, locations=[location])

    pings = [sent_by("ping", counter) for counter in range(1, 8)]
    assert chosen(run(CRASH, *pings, sent_by("commit", 1))) == [
        f"Peer.{name} (sent 1.0 s earlier) <4 bytes: .. 01>" for name in ("ping", "commit")
    ]


def test_the_numbers_in_a_crash_are_not_followed():
    trace = run(message("gossip", {"id": 700001}), CRASH)
    last = structs.replace(trace.entries[-1], fail={"error": "exit 1"})
    assert chosen(trace) and not chosen(replace(trace, entries=(*trace.entries[:-1], last)))


def test_a_receivers_log_line_is_shown_once():
    logging = (structs.replace(message(label, "x"), log=("unknown type",)) for label in "ab")
    assert chosen(run(CRASH, *logging)).count("  n2 logs: unknown type") == 1


def test_a_forwarded_write_is_followed_to_its_acknowledgement():
    chain = (
        message("request", 700001, "n2>n1"),
        message("propose", 700001),
        message("ack", 1, "n2>n1"),
    )
    assert [text.split()[0] for text in chosen(run(*chain, CRASH))] == ["request", "propose", "ack"]


def unseen(content, **extra):
    stored = {"id": "n1>n3:chunk#1", "msg": content, **extra}
    sending = Entry("n1!clock", out=(stored["id"],), extra={"undelivered": [stored]})
    return run(sending, structs.replace(CRASH, lost=sending.out))


def test_an_undelivered_message_has_its_value_and_its_fate():
    trace = unseen((700001).to_bytes(8, "little").hex())
    ((line,),) = describe_messages(chart_of(trace)).lines.values()
    assert line.missed == ("n3",) and "(with 700001; lost when n3 crashes)" in line.text
    original = replace(trace, header=replace(trace.header, parent=""))
    assert all("<8 bytes" not in row.text for row in rows(original, 120, has_messages=True))


@pytest.mark.parametrize("cells", [1, 20, 80, 200])
def test_decoded_text_is_masked_escaped_and_cut_off(cells):
    content = {"value": 700001, "access_token": "hunter2hunter2", "note": "\x1b[2J" * 10_000}
    trace = mask_trace(unseen("0001", decoded={"name": "put\a", "content": content}))
    texts = [row.text for row in rows(trace, cells, has_messages=True) if row.step]
    assert all(
        len(text) <= cells and text.isprintable() and "hunter2" not in text for text in texts
    )
    assert cells < 80 or any("put" in text for text in texts)


@pytest.mark.parametrize(
    "stored", [7, [7], [{"id": "?", "msg": 1}], [{"id": "x>y:z#1", "msg": 1}], {"name": 7}]
)
def test_malformed_details_count_as_none(stored):
    trace = run(CRASH, message("vote", "x", undelivered=stored, decoded=stored))
    assert chosen(trace) == ["vote (sent 1.0 s earlier) x"]
