"""`demi decide`: run a target's own decision procedure, and confirm its findings by running them.

A procedure over-approximates. If it finds nothing, nothing can go wrong; what it does find is
reported as a violation only after a run has shown it.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

import typer

from demi.cli.options import Bug, Minimize, Out, Sets, TargetName, parse_target_options
from demi.console.session import CommandSession
from demi.console.violation import keep_and_show
from demi.console.writer import Line, Message
from demi.core.errors import UsageError
from demi.core.formatting import count, plural
from demi.core.target import restrict_invariants
from demi.engine.loading.project import make_subject
from demi.engine.verdict import exit_code_of

if TYPE_CHECKING:
    from demi.core.events import Item
    from demi.core.target import Proposal
    from demi.scheduler.execute import Subject
    from demi.trace.model import Trace

IN_ORDER = "fifo"
ANY_ORDER = "pos"
RANDOM_RUNS = 300  # tried if sending the inputs sequentially does not show the violation


def decide(
    context: typer.Context,
    target: TargetName,
    bug: Bug = "",
    set_: Sets = None,
    minimize: Minimize = None,
    out: Out = None,
) -> int:
    """Run a target's own decision procedure, and confirm each finding by a run.

    Only some targets have such a procedure, for example `boxes`. The exit code is 0 if nothing can go
    wrong, 1 if a run shows a violation, and 5 if a proposed violation could not be confirmed.

    \b
    Examples:
      demi decide boxes --set topology=office:100
      demi decide boxes --bug open-cache
    """
    from demi.console.messages import command, summary

    session: CommandSession = context.obj
    loaded = session.load(target)
    base_target = loaded.target
    if base_target.decide is None:
        raise UsageError(
            f"{base_target.name} does not define a decision procedure, which demi decide needs",
            where=target,
            remedy="use demi explore, which tries every order of events within a bound",
        )
    sets = [*(set_ or []), *parse_target_options(context, base_target)]
    config = session.config(loaded, bug, sets)
    settings = session.settings(target, {"minimize": minimize, "out": out})
    subject = make_subject(base_target, config)
    with session.progress() as progress:
        progress.update(f"decide {base_target.name}")
        decision = base_target.decide(config, subject.world)
    about = [Line(head, text) for head, text in decision.about.items()]
    session.writer.emit(Message("decision", dict(decision.about), tuple(about)))
    lines: list[Line] = []
    open_questions: list[Proposal] = []
    for proposal in decision.proposals:
        checking = make_subject(
            restrict_invariants(base_target, config, [proposal.invariant]), config
        )
        trace = confirm_proposal(checking, proposal)
        if trace is None:
            open_questions.append(proposal)
        else:
            keep_and_show(session, loaded, checking, settings, trace, "decide")
        checking.world.close()
    subject.world.close()
    shown = len(decision.proposals) - len(open_questions)
    for question in open_questions:
        inputs = ", ".join(external.id for external in question.inputs)
        text = f"{question.invariant}: {question.text}. A run of {inputs} does not show it"
        lines.append(Line("spurious", text, "warn"))
    code = exit_code_of(bool(shown), is_answered=not open_questions)
    verdict = "holds"
    text = "nothing can go wrong"
    style = "good"
    if shown:
        verdict = "violated"
        style = "bad"
        text = f"{plural(shown, 'proposal')} confirmed by a run; the rest holds"
    if open_questions:
        verdict = verdict if shown else "unknown"
        text = (
            f"{count(shown)} of {plural(len(decision.proposals), 'proposal')} confirmed by a run; "
        )
        text += "the other counterexamples were not confirmed by a run, so they may be spurious"
        style = "warn"
    names = [word for question in open_questions for word in ("--invariant", question.invariant)]
    again = command("fuzz", loaded.spec, *session.setting_options, *dict.fromkeys(names))
    data = {
        "target": base_target.name,
        "confirmed": shown,
        "spurious": [question.text for question in open_questions],
    }
    lines.append(Line("result", text, style))
    session.writer.emit(summary(verdict, code, lines, [again] if open_questions else [], **data))
    return int(code)


def confirm_proposal(subject: Subject, proposal: Proposal) -> Trace | None:
    """Return a run that shows a proposed violation, with sequential inputs or in a random order."""
    from demi.core.events import Kind, Wait
    from demi.core.target import Profile
    from demi.fuzzer.plan import FuzzPlan
    from demi.fuzzer.record import record_run
    from demi.fuzzer.run import one_run

    steps = subject.target.profile(subject.config).steps
    for strategy, runs in ((IN_ORDER, 1), (ANY_ORDER, RANDOM_RUNS)):
        items: list[Item] = []
        for external in proposal.inputs:
            waits = strategy == IN_ORDER or external.kind != Kind.INJECT
            items += [external, Wait()] if waits else [external]
        profile = Profile(prefix=tuple(items), steps=steps, strategy=strategy)
        plan = FuzzPlan(profile, strategy, steps=steps, full_length=True)
        for number in range(runs):
            found = one_run(subject, plan, number).violation
            if found is not None and found.invariant == proposal.invariant:
                return record_run(subject, plan, number)
    return None
