"""Build the viewer's sections of text about the selected step.

Each section is a title and rows computed from the model alone, so it can be tested as text. An empty
section says why in one line, or is left out if it does not apply.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass

from demi.core.events import Kind
from demi.render.cause import describe_failed_connections, describe_locations, describe_sender
from demi.render.cells import ASCII, UNICODE, Glyphs, brief, clip, safe, width
from demi.render.crashes import describe_raised
from demi.render.fact_rows import TEXT_MAX
from demi.render.timeline import UNKNOWN, losses
from demi.trace.certificate import explanation
from demi.trace.message_details import content_of, list_undelivered
from demi.trace.model import Entry, Trace
from demi.trace.threads import caption_of
from demi.viewer.comparison import MOVED, REVERSED, WORDS
from demi.viewer.model import ViewerModel
from demi.viewer.search import CHANGED


@dataclass(frozen=True, slots=True)
class Section:
    """One panel: a title and its lines, each as (text, style)."""

    title: str
    lines: tuple[tuple[str, str], ...]


def title_rule(title: str, room: int, glyphs: Glyphs) -> str:
    """Return a section title inside a horizontal rule of `room` cells."""
    text = clip(f"{glyphs.rule}{glyphs.rule} {title} ", room, glyphs.more)
    return text + glyphs.rule * (room - width(text))


NAMED_MAX = 40  # enabled events that are named; a longer list is a wall
LOGGED_HERE = 3  # lines of its log that a step itself tells
LOGGED_MAX = 30  # lines of a node's log that are looked for, newest first
LOG_STEPS_MAX = 400  # steps of the node that are looked through for them
VALUE_MAX = 60  # characters of a value


def sections(model: ViewerModel) -> list[Section]:
    """Return the sections that apply to the selected step, most important first."""
    step = model.step
    if not step:
        return [Section("nothing", (("The trace has no step to show.", "dim"),))]
    makers: list[Callable[[ViewerModel, Entry], Section | None]] = [
        _step,
        _state,
        _enabled,
        _invariants,
        _removal_section,
        _log,
        _other_states,
    ]
    if model.pairs is not None:
        makers.insert(0, _difference)
    entry = model.entry_at(step)
    if caption_of(entry.extra):  # A line of a thread has no state and no alternatives.
        makers = [_step]
    return [made for make in makers if (made := make(model, entry)) is not None]


def _glyphs(model: ViewerModel) -> Glyphs:
    """Return the symbols to draw with: ASCII in plain mode, and otherwise Unicode."""
    return ASCII if model.plain else UNICODE


# ---- the sections


def _difference(model: ViewerModel, entry: Entry) -> Section | None:
    """Return the section on how two compared traces differ at the selected row, if any."""
    spot = model.selected_ref
    pairs = model.pairs
    plain = model.plain
    if spot is None or pairs is None:
        return None
    if spot.folded:
        return Section(
            f"{spot.folded} steps {WORDS[spot.mark]}", ((f"from step {spot.step} on", ""),)
        )
    lines: list[tuple[str, str]] = []
    if spot.mark == CHANGED:
        lines += [(line, "") for line in pairs.differences(spot.step_in(0), spot.step_in(1))]
    if spot.mark in (MOVED, REVERSED):
        lines.append((f"step {spot.other} in the {'first' if spot.side else 'second'}", ""))
    for race in pairs.races_of(entry.id):
        first = safe(race.first, plain)
        second = safe(race.second, plain)
        lines.append((f"at {race.node}: A has {first} first, B has {second} first", "bad"))
    return Section(WORDS[spot.mark], tuple(lines))


def _step(model: ViewerModel, entry: Entry) -> Section:
    """Return the section on the selected step: its cause, message, output and effects."""
    name = entry.name
    facts = model.facts
    plain = model.plain
    step = model.step
    to = _glyphs(model).to
    lines: list[tuple[str, str]] = []
    if caption := [safe(text, plain) for text in caption_of(entry.extra)]:
        return Section(f"step {step}  {name.node}", tuple((text, "") for text in caption))
    if entry.msg not in (None, {}, []):
        said = brief(content_of(entry), 400, _glyphs(model).more, plain)
        lines.append((f"content {said}", "payload"))
    cause = facts.cause(step)
    if cause:
        word = "sent" if name.kind == Kind.DELIVER else "armed"
        lines.append(
            (f"{word} in {model.unit} {cause} by {safe(facts.entry(cause).id, plain)}", "")
        )
    elif entry.is_external:
        lines.append(("external", "input"))
    lines += [
        (safe(text, plain), "timer")
        for text in (*describe_locations(entry), *describe_sender(entry))
    ]
    lines += [(safe(text, plain), "fault") for text in describe_failed_connections(entry)]
    if note := model.describe_repetition(step):
        lines.append((safe(note, plain, TEXT_MAX), "timer"))
    lines += [(f'"{safe(text, plain)}"', "") for text in entry.log[:LOGGED_HERE]]
    if len(entry.log) > LOGGED_HERE:
        lines.append((f"and {len(entry.log) - LOGGED_HERE} more lines in its log", "dim"))
    if entry.fell:
        lines.append(("reached nobody", "lost"))
    if entry.fail is not None:
        raised = describe_raised(entry, model.explanation.violation)
        lines.append((safe(raised, plain, TEXT_MAX), "bad"))
    effects = {facts.entry(later).id: later for later in facts.effects(step)}
    undelivered = {message.id: content_of(message) for message in list_undelivered(entry)}
    for word, ids in (("sends", entry.out), ("arms", entry.armed)):
        for made in ids:
            later = effects.get(made)
            unread = model.is_reading
            when = (
                f" {to} {model.unit} {later}"
                if later
                else ""
                if unread
                else f" {to} not in this trace"
            )
            lines.append((f"{word} {safe(made, plain)}{when}", "" if later else "dim"))
            if made in undelivered:
                said = brief(undelivered[made], 400, _glyphs(model).more, plain)
                lines.append((f"  it holds {said}", "payload"))
    lines += [(f"loses {safe(gone, plain)}", "lost") for gone in losses(entry)]
    return Section(
        f"{model.unit} {step}  {safe(entry.id, plain)}", tuple(lines) or (("no effect", "dim"),)
    )


def _state(model: ViewerModel, entry: Entry) -> Section | None:
    """Return the section with the state of the step's node and its changes, if it has a node."""
    node = entry.name.node
    step = model.step
    facts = model.facts
    if not node:
        return None
    if step > facts.known:
        return Section(f"state of {node}", ((f"read so far: {facts.known} steps", "dim"),))
    glyphs = _glyphs(model)
    plain = model.plain
    changes = {change.field: change for change in facts.diff(step).changes}
    fold = facts.state_after(step)
    down = node in fold.down
    seen = fold.node(node)

    def format_value(value: object) -> str:
        """Format a state value briefly."""
        return brief(value, VALUE_MAX, glyphs.more, plain)

    lines = [("down", "fault")] if down else []
    for field, value in sorted(seen.fields.items(), key=lambda item: item[0] not in changes):
        text = f"{safe(field, plain)} {format_value(value)}"
        style = ""
        if field in changes:
            old = changes[field].old
            was = "" if old is UNKNOWN else f"{format_value(old)}{glyphs.to}"
            text = f"{glyphs.involved} {safe(field, plain)} {was}{format_value(value)}"
            style = "changed"
        lines.append((text, style))
    has_changed = bool(changes) or down != (node in facts.diff(step).down)
    title = f"{node} after {model.unit} {step}" + ("" if has_changed else ", nothing changed")
    return Section(title, tuple(lines) or (("shows nothing", "dim"),))


def _other_states(model: ViewerModel, entry: Entry) -> Section | None:
    """Return the section with a line for the state of each other node."""
    others = [node for node in model.facts.source.header.nodes if node != entry.name.node]
    if not others or model.step > model.facts.known:
        return None
    fold = model.facts.state_after(model.step)
    more = _glyphs(model).more
    lines = []
    for node in others:
        values = []
        for name, value in fold.node(node).fields.items():
            values.append(f"{safe(name, model.plain)} {brief(value, VALUE_MAX, more, model.plain)}")
        state = "down" if node in fold.down else ", ".join(values) or "shows nothing"
        lines.append((f"{safe(node, model.plain)}: {state}", ""))
    return Section(f"other nodes after {model.unit} {model.step}", tuple(lines))


def _enabled(model: ViewerModel, entry: Entry) -> Section:
    """Return the section that lists the events that were enabled before the step."""
    known = model.known_before_step()
    plain = model.plain
    title = f"enabled before: {entry.en}" + (" (and inputs)" if entry.is_external else "")
    if known is None:
        return Section(title, (("asking the target...", "dim"),))
    if known.problem:
        return Section(title, ((safe(known.problem, plain, TEXT_MAX), "dim"),))
    mark = _glyphs(model).here
    lines = [
        (f"{mark} {safe(event_id, plain)}", "head")
        if event_id == entry.id
        else (f"  {safe(event_id, plain)}", "")
        for event_id in sorted(known.enabled, key=lambda other_id: other_id != entry.id)[:NAMED_MAX]
    ]
    if len(known.enabled) > NAMED_MAX:
        lines.append((f"  and {len(known.enabled) - NAMED_MAX} more", "dim"))
    return Section(title, tuple(lines) or (("nothing but inputs", "dim"),))


def _invariants(model: ViewerModel, entry: Entry) -> Section:
    """Return the section that shows which invariants hold after the step."""
    known = model.known_before_step()
    plain = model.plain
    footer = model.facts.source.footer
    found = footer.violation if footer else None
    broken = found.invariant if found and model.step >= model.violating_step else ""
    names = list(known.invariants) if known else []
    if found and found.invariant not in [name for name, _ in names]:
        names.append((found.invariant, ""))
    yes, no = ("ok", "NO") if plain else ("✔", "✗")
    lines = []
    for name, doc in names:
        said = f"{no if name == broken else yes} {safe(name, plain)}"
        lines.append(
            (said + (f": {safe(doc, plain)}" if doc else ""), "bad" if name == broken else "")
        )
    if not lines:
        lines.append(("the trace names none", "dim"))
    return Section(f"invariants after the {model.unit}", tuple(lines))


def _removal_section(model: ViewerModel, entry: Entry) -> Section | None:
    """Return the section on what happens if this step is removed, if the minimizer recorded that."""
    source = model.facts.source
    said = explanation(Trace(source.header, (entry,), source.footer), 0)
    if not said:
        return None
    head, _, rest = said.partition(": ")
    lines = (
        (f"{head}:", "dim"),
        *((part, "") for part in safe(rest, model.plain, TEXT_MAX).split("; ")),
    )
    return Section("why it is needed", lines)


def _log(model: ViewerModel, entry: Entry) -> Section | None:
    """Return the section with the node's latest log lines up to the step, if there are any."""
    facts = model.facts
    step = model.step
    lines: list[tuple[str, str]] = []
    for _ in range(LOG_STEPS_MAX):
        if not step or len(lines) >= LOGGED_MAX:
            break
        style = "" if step == model.step else "dim"
        logged = reversed(facts.entry(step).log)
        lines += [(f"{step:>5} {safe(text, model.plain)}", style) for text in logged]
        step = facts.previous(step)
    if not lines:
        return None
    return Section(f"log of {entry.name.node}, newest first", tuple(lines[:LOGGED_MAX]))
