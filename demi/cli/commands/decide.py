"""`demi decide`: what the target's decision procedure says can go wrong, and whether a run shows it.

A procedure reasons about more than can be run, so it may be wrong in one direction only:
where it finds nothing, nothing can happen; what it finds is run before anybody is told that it is so.

Not here: the procedures, which are the targets' own.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

import typer

from demi.cli.options import Bug, Minimize, Out, Sets, TargetName, own_options
from demi.console.session import CommandSession
from demi.console.violation import keep_and_show
from demi.console.writer import Line, Message
from demi.core.errors import ExitCode, UsageError
from demi.core.formatting import count, plural
from demi.core.target import judging
from demi.engine.project import make_subject

if TYPE_CHECKING:
    from demi.core.events import Item
    from demi.core.target import Proposal
    from demi.scheduler.execute import Subject
    from demi.trace.model import Trace

IN_ORDER, ANY_ORDER = "fifo", "pos"
ORDERS = 300  # runs in random orders, where none shows the proposal in which each input waits for the last


def decide(
    context: typer.Context,
    target: TargetName,
    bug: Bug = "",
    set_: Sets = None,
    minimize: Minimize = None,
    out: Out = None,
) -> int:
    """Decide what can go wrong at all, without search, and confirm each answer by a run.

    For targets that have a decision procedure, such as `boxes`.  The exit code is 0 when nothing can go
    wrong, 1 when a run shows that something does, and 5 when something may, but the run did not show it.

    \b
    Examples:
      demi decide boxes --set topology=office:100
      demi decide boxes --bug open-cache
    """
    from demi.console.messages import command, summary

    session: CommandSession = context.obj
    loaded = session.load(target)
    whole = loaded.target
    if whole.decide is None:
        raise UsageError(
            f"{whole.name} has no decision procedure",
            where=target,
            remedy="demi explore runs every order within a bound",
        )
    sets = [*(set_ or []), *own_options(context, whole)]
    config = session.config(loaded, bug, sets)
    settings = session.settings(target, {"minimize": minimize, "out": out})
    subject = make_subject(whole, config)
    with session.progress() as progress:
        progress.update(f"decide {whole.name}")
        decision = whole.decide(config, subject.world)
    about = [Line(head, text) for head, text in decision.about.items()]
    session.writer.emit(Message("decision", dict(decision.about), tuple(about)))
    lines: list[Line] = []
    open_questions: list[Proposal] = []
    for proposal in decision.proposals:
        own = make_subject(judging(whole, config, [proposal.invariant]), config)
        trace = confirmed(own, proposal)
        if trace is None:
            open_questions.append(proposal)
        else:
            keep_and_show(session, loaded, own, settings, trace, "decide")
        own.world.close()
    subject.world.close()
    shown = len(decision.proposals) - len(open_questions)
    for one in open_questions:
        asked = ", ".join(external.id for external in one.inputs)
        said = f"{one.invariant}: {one.text}. A run of {asked} does not show it"
        lines.append(Line("spurious", said, "warn"))
    verdict, code, said, style = "holds", ExitCode.OK, "nothing can go wrong", "good"
    if shown:
        verdict, code, style = "violated", ExitCode.VIOLATION, "bad"
        said = f"{plural(shown, 'proposal')} confirmed by a run; the rest holds"
    if open_questions:
        verdict, code = ("unknown", ExitCode.NOTHING) if not shown else (verdict, code)
        said = (
            f"{count(shown)} of {plural(len(decision.proposals), 'proposal')} confirmed by a run; "
        )
        said += "the others are unknown, which does not mean that all is well"
        style = "warn"
    names = [word for one in open_questions for word in ("--invariant", one.invariant)]
    again = command("fuzz", loaded.spec, *session.setting_options, *dict.fromkeys(names))
    data = {
        "target": whole.name,
        "confirmed": shown,
        "spurious": [one.text for one in open_questions],
    }
    lines.append(Line("result", said, style))
    session.writer.emit(summary(verdict, code, lines, [again] if open_questions else [], **data))
    return int(code)


def confirmed(subject: Subject, proposal: Proposal) -> Trace | None:
    """A run of the inputs that shows what was proposed: one after the other, or else in some order."""
    from demi.core.events import Kind, Wait
    from demi.core.target import Profile
    from demi.fuzzer.plan import FuzzPlan
    from demi.fuzzer.record import record_run
    from demi.fuzzer.run import one_run

    steps = subject.target.profile(subject.config).steps
    for strategy, runs in ((IN_ORDER, 1), (ANY_ORDER, ORDERS)):
        items: list[Item] = []
        for external in proposal.inputs:
            waits = strategy == IN_ORDER or external.kind != Kind.INJECT
            items += [external, Wait()] if waits else [external]
        profile = Profile(prefix=tuple(items), steps=steps, strategy=strategy)
        plan = FuzzPlan(profile, strategy, steps=steps)
        for number in range(runs):
            found = one_run(subject, plan, number).violation
            if found is not None and found.invariant == proposal.invariant:
                return record_run(subject, plan, number)
    return None
