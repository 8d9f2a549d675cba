"""Put the cause of a violation into words: its deciding step, and the other places that take part."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from demi.core.locations import PREEMPTED, SENT
from demi.faults import kinds
from demi.faults.recognize import kind_of_entry
from demi.render.cause import Cause, describe_pattern, list_client_sites
from demi.render.client_story import is_client_failure
from demi.render.clusters.code_leads import explain_lead, list_other_leads
from demi.render.facts import Fact, Form, Priority
from demi.render.payloads import shorten_sql
from demi.render.reaction import leading_function, reaction_of
from demi.render.sites import (
    Site,
    bare_place,
    describe_frame,
    fit_frame,
    is_of_program,
    location_of,
    short_place,
)
from demi.trace.deciding import BASES, CODE_LEADS, LEADS, DecidingStep
from demi.trace.locations import SourceFiles, SourceLine
from demi.trace.model import Trace

CALLERS_MAX = 2
PLACE_CELLS = 67
"""The room for a place after its label, in 80 columns."""
UNKNOWN_CAUSE = "demi does not know which step decides this violation"
UNKNOWN_LINE = " (faulty line unknown)"
UNTESTED_PREEMPTIONS = "Not minimized: a preemption may play no part."


def list_cause(trace: Trace, cause: Cause, unit: str) -> list[Fact]:
    """Return the deciding step, the pattern, the other sites and the further leads.

    `unit` is the word for a position in the trace.
    """
    pattern, sites, deciding = cause
    if deciding is None:
        facts = [Fact("cause", UNKNOWN_CAUSE, "dim", Priority.BACKGROUND)]
    else:
        facts = [*_list_deciding(trace, deciding, unit)]
    if _has_untested_preemptions(trace, sites):
        facts.append(Fact("caution", UNTESTED_PREEMPTIONS, "dim"))
    if pattern is not None:
        facts.append(Fact("pattern", describe_pattern(pattern)))
    is_client = trace.violation is not None and is_client_failure(trace.violation)
    others = [site for site in sites if not _is_told_by(deciding, site)]
    facts += _list_sites("context", others, is_client)
    for label, text in list_other_leads(trace, deciding):
        facts.append(Fact(label, text, priority=Priority.SUPPORTING))
    return facts


def list_faults_of_client(trace: Trace) -> list[Fact]:
    """Return a client's faults, the requests that they have hit, and the line that reacts to them."""
    sites = [*list_client_sites(trace, trace.violation)] if trace.violation else []
    if (reaction := reaction_of(trace)) and (function := leading_function(reaction)):
        sites.append(Site("only because of that, the program runs the line", [function.line]))
    return _list_sites("fault", sites, is_client=True)


def _list_deciding(trace: Trace, deciding: DecidingStep, unit: str) -> Iterator[Fact]:
    """Yield the deciding step, its line and stack, the evidence for it, and the steps around it."""
    line = deciding.line
    when = f"{unit} {deciding.step}" if deciding.step else deciding.when
    unknown = "" if line else UNKNOWN_LINE
    yield Fact(deciding.label, f"{when}: {deciding.what}{unknown}", "head")
    if line is not None:
        code = _code(line, SourceFiles())
        place = ": ".join(filter(None, (fit_frame(line, PLACE_CELLS), code)))
        yield Fact("at", place, "deliver", form=Form.CODE)
    if deciding.basis in CODE_LEADS:
        yield from _list_code_lead(trace, deciding)
        return
    if len(deciding.frames) > 1:
        stack = " > ".join(map(short_place, reversed(deciding.frames)))
        yield Fact("stack", stack, priority=Priority.BACKGROUND)
    if deciding.basis in LEADS:  # This also says what the label means.
        doubt = f"(not shown to be the cause: {BASES[deciding.basis]})"
        yield Fact("", doubt, "dim", Priority.SUPPORTING)
    else:
        yield Fact("", f"({BASES[deciding.basis]})", "dim", Priority.BACKGROUND)
    yield from (Fact("before", sentence) for sentence in deciding.prelude)
    yield from (Fact("then", sentence) for sentence in deciding.sequel)


def _list_code_lead(trace: Trace, deciding: DecidingStep) -> Iterator[Fact]:
    stack = " < ".join(map(bare_place, deciding.frames))
    yield Fact("stack", stack, "", Priority.SUPPORTING, Form.CODE)
    for entry in trace.entries[deciding.step - 1 : deciding.step]:
        sender = location_of(entry, SENT)
        if sender is not None and deciding.basis == "unusual" and is_of_program(sender):
            # The receiver may only be reacting to a wrong message.
            stack = " < ".join(map(bare_place, sender.frames))
            yield Fact("sent by", stack, "", Priority.BACKGROUND, Form.CODE)
    yield Fact("why", explain_lead(trace, deciding), "dim")


def _is_told_by(deciding: DecidingStep | None, site: Site) -> bool:
    """Return whether a site says no more than the deciding step. One in a library adds its own line."""
    if deciding is None or site.statement or not site.frames:
        return False
    return site.step in (0, deciding.step) and site.frames[0] == deciding.line


def _list_sites(label: str, sites: Sequence[Site], is_client: bool) -> list[Fact]:
    files = SourceFiles()
    shown: set[SourceLine] = set()
    facts: list[Fact] = []

    def add_sentence(text: str) -> None:
        facts.append(Fact("" if facts else label, text, priority=Priority.SUPPORTING))

    def add_code(text: str) -> None:
        facts.append(Fact("", f"    {text}", "deliver", Priority.SUPPORTING, Form.CODE))

    def add_frame(word: str, frame: SourceLine) -> None:
        code = "" if frame in shown else _code(frame, files)
        shown.add(frame)
        add_code(": ".join(filter(None, (f"{word} {describe_frame(frame)}", code))))

    for site in sites:
        if site.statement:
            result = f" -> {site.result}" if site.result else ""
            add_sentence(f"{site.what}: {shorten_sql(site.statement)}{result}")
            for frame in site.frames[:1]:
                add_frame("at", frame)
        elif site.frames:
            add_sentence(f"{site.what} at {describe_frame(site.frames[0])}")
            if site.frames[0].text or site.frames[0].is_other_version:
                add_code(_code(site.frames[0], files))
        else:
            add_sentence(site.what)
        for caller in _choose_callers(site, is_first=site is sites[0], is_client=is_client):
            add_frame("from", caller)
    return facts


def _choose_callers(site: Site, *, is_first: bool, is_client: bool) -> list[SourceLine]:
    """Return the callers of a site that are worth a line."""
    if site.statement:
        callers = [frame for frame in site.frames[1:] if frame.function != "<module>"]
        if len(callers) > CALLERS_MAX and not callers[-1].external:
            callers[CALLERS_MAX - 1] = callers[-1]  # the project's own line, above a library's
        return callers[:CALLERS_MAX]
    if not (site.frames and site.frames[0].external):
        return []
    callers = [*site.frames[1:]]
    own = [frame for frame in callers if not frame.external] or callers
    way_into_library = []
    if is_client:
        way_into_library = callers
    elif site.step:
        way_into_library = callers[: CALLERS_MAX if is_first else 1]
    return [*dict.fromkeys([*way_into_library, *own[:1]])]


def _has_untested_preemptions(trace: Trace, sites: Sequence[Site]) -> bool:
    """Return whether some sites are preemptions, which no experiment has shown the failure to need."""
    if trace.header.parent or trace.chosen is not None:
        return False
    steps = (one.step for one in sites if one.location and one.location.kind == PREEMPTED)
    # `demi test` reduces its holds before it records a run.
    holds = kinds.LINE_HOLD, kinds.THREAD_HOLD
    return any(steps) and not any(kind_of_entry(entry) in holds for entry in trace.entries)


def _code(frame: SourceLine, files: SourceFiles) -> str:
    """Return the recorded text of a line, marked if the file no longer has it."""
    status = files.check(frame)
    return f"({status}) {frame.code}".rstrip() if status else frame.code
