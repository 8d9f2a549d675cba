"""No loop without a pause keeps a timer, a thread or a node from running."""

import asyncio

import pytest

import demi
from demi.core.events import Kind
from demi.core.world import Step
from demi.interpose.network import exchanges
from tests.machine.default_run import record_default_run


def printed(builder):
    return "\n".join(line for entry in record_default_run(builder.target) for line in entry.log)


@pytest.mark.needs("ptrace")
@pytest.mark.slow
@pytest.mark.parametrize(
    ("kind", "rounds"),
    [
        ("between_nodes", 520),
        ("within_a_node", 20_000),
        ("on_the_clock", 200_000),
        ("on_a_call", 200_000),
    ],
)
def test_a_loop_of_a_process_ends(kind, rounds):
    asking = demi.Server(f"python -S loops.py {kind} {rounds}", ends=True)
    target = demi.processes("loop", {"echo": "python -S loops.py serve", "ask": asking})
    assert "went on" in printed(target)


async def echo_in_a_loop():
    async def answer(reader, writer):
        while data := await reader.read(9):
            writer.write(data)

    await (await asyncio.start_server(answer, port=7000)).serve_forever()


async def retry_in_a_loop():
    reader, writer = await asyncio.open_connection("a", 7000)
    timer = asyncio.create_task(asyncio.sleep(0.02))
    while not timer.done():
        writer.write(b"x")
        await reader.read(9)
    print("went on")


@pytest.mark.slow
def test_an_exchange_ends_in_the_other_runtimes():
    assert "went on" in printed(
        demi.programs("loop", {"a": "retrying.py:echo", "b": "retrying.py:retry"})
    )
    services = {"a": echo_in_a_loop, "b": retry_in_a_loop}
    assert "went on" in printed(demi.services("loop", services, timers="ordered"))


def follow_chain(length, has_fault):
    """Return the state after a chain of messages, and the delay of its last one."""
    chains = exchanges.LongExchanges(exchanges.CLUSTER_DEPTH, lambda: has_fault)
    for index in range(length):
        step = Step((Kind.DELIVER, 0, 1, index))
        step.sent = [(Kind.DELIVER, 0, 1, index + 1)]
        chains.note(step, 0.0)
    return chains, chains.arrivals[step.sent[0]]


def test_catching_up_is_slowed_only_during_a_fault_or_as_a_flood():
    for length, has_fault, is_slowed, is_flood in (
        (10_000, False, False, False),
        (200, True, True, False),
        (exchanges.ENDLESS_DEPTH + 1, False, True, True),
    ):
        chains, delay = follow_chain(length, has_fault)
        assert (delay > 0, chains.has_slowed_flood) == (is_slowed, is_flood)


def test_a_slowed_exchange_delays_no_other_message_and_no_timer():
    chains, delay = follow_chain(200, True)
    (slowed,), other = chains.arrivals, (Kind.DELIVER, 2, 1, 0)
    assert chains.without_later([slowed, other], 0.0, 1.0) == [other]
    assert chains.without_later([slowed], 0.0, delay / 2) == []
    assert chains.without_later([slowed], 0.0, 1.0) == [slowed]
