"""The picture of a minimized run of servers has the requests that overlap, and not how connections open."""

from __future__ import annotations

from collections import Counter
from typing import Any

from msgspec.structs import replace

from demi.cli.commands.view import render_trace_messages
from demi.core.invariant import Detail, Verdict, Violation
from demi.export.report import report
from demi.export.steps import Source, steps
from demi.interpose.framing.databases import GSS, STARTUP, TLS, Postgres
from demi.render.lanes import render
from demi.render.outline import SHOWN_MAX, WHOLE_MAX, outline
from demi.trace.model import CHOSEN, Entry, Footer, RunHeader, Trace

LOGIN = ("connect", "accepted", "tls?", "no tls", "startup", "authentication")


class Run:
    """Writes a trace as the world of processes does."""

    def __init__(self) -> None:
        self.entries: list[Entry] = []
        self._counts = Counter[str]()

    def add(self, stem: str, cause: str = "", **fields: Any) -> str:
        self._counts[stem] += 1
        entry = Entry(f"{stem}#{self._counts[stem]}", cause, **fields)
        made = "armed" if entry.is_timer else "out"
        self.entries = [
            replace(one, **{made: (*getattr(one, made), entry.id)}) if one.id == cause else one
            for one in self.entries
        ] + [entry]
        return entry.id

    def talk(self, client: str, server: str, cause: str, *labels: str) -> str:
        """Messages that answer each other."""
        for at, label in enumerate(labels):
            cause = self.add(
                f"{server}>{client}:{label}" if at % 2 else f"{client}>{server}:{label}", cause
            )
        return cause

    def ask(self, client: str) -> str:
        opened = self.talk(client, "shop", self.add(f"ext:buy({client})"), *LOGIN[:2])
        return self.add(f"{client}>shop:POST", opened, msg={"call": f"{client}/1"})

    def answer(self, client: str, cause: str) -> str:
        lost = (f"shop>{client}:fin#1",)
        return self.add(f"shop>{client}:200", cause, msg={"call": f"{client}/1"}, lost=lost)

    def trace(self) -> Trace:
        found = Violation("sold_once", Detail(("shop",), "twice"), len(self.entries) - 1)
        chosen = {CHOSEN: [one.id for one in self.entries if one.is_external]}
        footer = Footer(Verdict.VIOLATED, "violation", len(self.entries), found, extra=chosen)
        header = RunHeader("shop", {}, ("db", "shop", "ann", "bob"), "streams")
        return Trace(header, tuple(self.entries), footer)

    def shown(self) -> list[str]:
        return [self.entries[step - 1].id for step in sorted(outline(self.trace()).steps)]


def interrupted(statements: int = 0, beats: int = 0) -> Run:
    """bob's request overtakes ann's."""
    run = Run()
    run.add("ext:interrupt(shop)")
    stopped = run.ask("ann")
    run.talk("db", "shop", "", *["beat"] * beats)
    run.answer("bob", run.talk("shop", "db", run.ask("bob"), *["SELECT", "ok"] * statements))
    goes_on = run.add("shop!next turn", stopped)
    run.answer("ann", run.talk("shop", "db", goes_on, *["SELECT", "ok"] * statements))
    return run


RACE = [
    "ext:interrupt(shop)#1",
    "ext:buy(ann)#1",
    "ann>shop:POST#1",
    "ext:buy(bob)#1",
    "bob>shop:POST#1",
    "shop>bob:200#1",
    "shop!next turn#1",
    "shop>ann:200#1",
]


def test_a_short_run_is_the_race_alone() -> None:
    run = interrupted()
    assert run.shown() == RACE
    assert "steps that only open or close a connection are hidden" in "\n".join(
        render(run.trace(), 100)
    )
    assert "connect#1" in "\n".join(render(run.trace(), 100, first=1))
    assert "connect#1" in str(render_trace_messages(run.trace(), 100, filter_="label:connect"))
    assert "end a connection are left out." in report([Source(run.trace())])


def test_the_race_is_shown_however_long_its_requests_are() -> None:
    shown = interrupted(statements=30, beats=50).shown()
    assert [one for one in shown if one in RACE] == RACE and len(shown) <= WHOLE_MAX


def test_a_thread_that_goes_on_is_shown_though_nothing_comes_of_it_at_once() -> None:
    run = Run()
    run.add("shop!next turn", run.ask("ann"))
    for _ in range(SHOWN_MAX):
        run.add("db!clock")
    run.answer("ann", run.add("shop!clock"))
    assert run.shown() == [*RACE[1:3], "shop!next turn#1", "shop!clock#1", "shop>ann:200#1"]


def test_both_transactions_are_shown_where_one_waits_for_the_lock_of_the_other() -> None:
    """What the last step came of leads through the first transaction alone."""
    for beats in (0, 100):
        run = Run()
        run.talk("db", "shop", "", *["beat"] * beats)
        said = ["BEGIN", "ok", *["SELECT", "ok"] * 6, "UPDATE"]
        first, _ = (run.talk("shop", "db", run.ask(one), *LOGIN, *said) for one in ("ann", "bob"))
        commit = run.talk("db", "shop", first, "ok", "COMMIT")
        run.answer("ann", run.add("db>shop:ok", commit))
        run.answer("bob", run.talk("db", "shop", commit, "ok", "COMMIT", "ok"))
        wanted = [one.id for one in run.entries if one.name.label not in (*LOGIN, "beat")]
        assert len(wanted) > SHOWN_MAX and run.shown() == wanted


def test_polls_without_an_effect_do_not_fill_a_second_screen() -> None:
    run = Run()
    run.ask("ann")
    for _ in range(SHOWN_MAX // 2):
        run.talk("shop", "db", run.add("shop!clock"), "PING", "pong")
    polls = len(run.entries)
    run.add(
        "db>shop:pong",
        run.talk("shop", "db", run.add("shop!clock"), "PING"),
        delta={"leader": "db"},
    )
    run.talk("shop", "db", run.add("shop!clock"), "DELETE", "ok")  # it is sent only once
    run.answer("ann", run.talk("shop", "db", run.add("shop!clock"), "PING", "pong"))
    assert run.shown() == [*RACE[1:3], *(entry.id for entry in run.entries[polls:])]


def test_a_timer_that_only_reconnects_is_hidden_with_its_connection() -> None:
    run = Run()
    run.ask("ann")
    reconnects, works = run.add("shop!clock"), run.add("shop!clock")
    run.talk("shop", "db", reconnects, *LOGIN[:2])
    run.answer("ann", run.talk("shop", "db", works, *["SELECT", "ok"] * (SHOWN_MAX // 2)))
    assert works in run.shown() and reconnects not in run.shown()


def test_the_login_is_that_of_the_framing() -> None:
    asks, answers = Postgres().pair()
    labels = []
    for code, answer in ((GSS, b"N"), (TLS, b"N"), (STARTUP, b"R\0\0\0\x08\0\0\0\0Z\0\0\0\x05I")):
        frames = [*asks.feed(b"\0\0\0\x08" + code.to_bytes(4, "big")), *answers.feed(answer)]
        labels += [frame.label for frame in frames]
    run = Run()
    run.talk("shop", "db", "", *LOGIN[:2], *labels, "BEGIN")
    assert len(labels) == 6 and run.shown() == ["shop>db:BEGIN#1"]


def test_a_message_is_not_left_out_for_its_name_alone() -> None:
    run = Run()
    run.talk("ann", "shop", "", *LOGIN[:2], "login")
    run.add("bob>shop:connect", msg={"room": 1})
    run.add("shop>db:connect", delta={"open": 1})
    run.talk("ann", "shop", "", "fin", "sum")
    assert run.shown() == [one.id for one in run.entries[2:]]


def test_the_end_of_a_stream_that_nobody_waits_for_is_not_said_to_be_lost() -> None:
    run = interrupted()
    assert "lost" not in "\n".join(render(run.trace(), 160, first=1))
    assert not any(step.trouble for step in steps(run.trace()))
    run.add("ext:crash(shop)", lost=("ann>shop:fin#1",))
    run.add("shop>bob:409", lost=("shop>bob:data#1", "shop>bob:fin#2"))
    troubles = [step.trouble for step in steps(run.trace())[-2:]]
    assert troubles == ["lost ann>shop:fin#1", "lost shop>bob:data#1"]


def test_a_list_that_grew_is_told_by_its_new_items() -> None:
    run = Run()
    for history in (["a"], ["a", "b"], ["b", "a", "c"]):
        run.add("shop>ann:200", delta={"history": history})
    changes = [step.changes[0] for step in steps(run.trace())]
    assert changes == ["history [a]", "history +[b]", "history [a, b]→[b, a, c]"]
