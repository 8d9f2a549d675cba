"""Define the keys of the viewer and the moves between steps that they trigger."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass

from demi.core.events import Kind
from demi.core.identity import TESTS_PREFIX
from demi.render.cause_facts import UNKNOWN_CAUSE
from demi.render.explanation import DECIDING_STACK, UNUSUAL_STACK
from demi.render.origin import COMMAND_RACES
from demi.render.sites import describe_frame
from demi.viewer.lanes import has_calls, toggle_calls
from demi.viewer.model import ViewerModel
from demi.viewer.panes import chosen_frame, flow_entries, frames_of_step


@dataclass(frozen=True, slots=True)
class Key:
    """One key binding of the viewer.

    Attributes:
        keys: The keys as Textual names them, separated by commas.
        shown: The keys as the help shows them.
        action: The name of the action.
        word: Its label in the bottom line, or "" to leave it out there.
        help: A one-sentence description.
    """

    keys: str
    shown: str
    action: str
    word: str
    help: str


MOVES = (
    Key("j,down", "j down", "down", "", "Select the next step."),
    Key("k,up", "k up", "up", "", "Select the previous step."),
    Key("pagedown,space", "pgdn", "page_down", "", "Scroll down one screen."),
    Key("pageup", "pgup", "page_up", "", "Scroll up one screen."),
    Key("g,home", "g home", "first", "", "Go to the first step."),
    Key("G,end", "G end", "last", "", "Go to the last step."),
    Key("J,right", "J right", "next_on_node", "", "Go to the next step on the same node."),
    Key("K,left", "K left", "previous_on_node", "", "Go to the previous step on the same node."),
)

JUMPS = (
    Key(
        "exclamation_mark",
        "!",
        "deciding",
        "deciding",
        "Go to the step that decides the violation.",
    ),
    Key(
        "i",
        "i",
        "installer",
        "sender",
        "Go to the message and the line that installed the flow entry.",
    ),
    Key("c", "c", "cause", "cause", "Go to the step that sent this message or set this timer."),
    Key("e", "e", "effect", "effect", "Go to the first effect of this step."),
    Key("E", "E", "sibling", "", "Go to the next effect of the same cause."),
    Key("m", "m", "follow", "follow", "Follow the message: mark its path, go to its other end."),
    Key("b,backspace", "b", "jump_back", "", "Go back to the step before the last jump."),
    Key("colon", ":", "goto", "", "Go to a step by its number, or an event by its id."),
)

FINDS = (
    Key(
        "slash", "/", "search", "search", "Search for a text, or for an expression as in a filter."
    ),
    Key("n", "n", "next_match", "", "Go to the next match."),
    Key("N", "N", "previous_match", "", "Go to the previous match."),
    Key("f", "f", "filter", "filter", "Show only matching steps: kind:deliver node:n1 term>=2."),
    Key(
        "escape",
        "esc",
        "clear",
        "",
        "Return to the steps, or clear the followed message, search or filter.",
    ),
)

BRANCHES = (
    Key("w", "w", "what_if", "what if", "What if: choose another event for this step and run on."),
    Key(
        "p",
        "p",
        "passing",
        "",
        "Show the most similar passing run, in which one race has the other outcome.",
    ),
    Key("s", "s", "save", "", "Save the run that `w` or `p` made as a trace."),
)

LOOKS = (
    Key(
        "enter",
        "enter",
        "details",
        "all",
        "Show all facts about the step, with its complete content.",
    ),
    Key(
        "tab",
        "tab",
        "next_panel",
        "pane",
        "Focus the next pane; so do 1 to 5. Moves then scroll it.",
    ),
    Key("shift+tab", "shift+tab", "previous_panel", "", "Focus the previous pane."),
    Key(
        "plus,Z",
        "+",
        "zoom",
        "zoom",
        "Give the focused pane the whole terminal, or restore the others.",
    ),
    Key(
        "right_square_bracket",
        "]",
        "outer_frame",
        "",
        "Show the source of the next frame: the caller.",
    ),
    Key("left_square_bracket", "[", "inner_frame", "", "Show the source of the previous frame."),
    Key(
        "u",
        "u",
        "next_unusual",
        "unusual",
        "Show the next line of this step that a healthy cluster does not run.",
    ),
    Key("o", "o", "edit", "edit", "Open the source line in $VISUAL or $EDITOR."),
    Key("x", "x", "expand", "", "Unfold the steps at or after this row, or fold them again."),
    Key(
        "t",
        "t",
        "calls",
        "calls",
        "Switch between the steps and a tree of the requests, or the threads of a test.",
    ),
    Key(
        "d", "d", "diff", "", "Start or stop comparing with the trace that this one was made from."
    ),
    Key("D", "D", "debug", "debug", "Stop the program in a debugger at this step, and come back."),
    Key("z", "z", "fold", "", "Fold or unfold steps that repeat, or that only one trace has."),
    Key("M", "M", "messages", "messages", "Hide or show the messages between a cluster's servers."),
    Key("v", "v", "panels", "", "Show or hide the other panes."),
    Key("y", "y", "copy", "copy", "Copy the command that replays the trace up to this step."),
    Key("question_mark,f1", "?", "help", "help", "Show this help."),
    Key("ctrl+p", "^p", "command_palette", "", "Search all actions and themes by name."),
    Key("q,ctrl+q,ctrl+c", "q", "leave", "quit", "Quit."),
)

GROUPS = (("move", MOVES), ("jump", JUMPS), ("find", FINDS), ("try", BRANCHES), ("look", LOOKS))

KEYS = (*MOVES, *JUMPS, *FINDS, *BRANCHES, *LOOKS)


def hints(model: ViewerModel) -> list[tuple[str, str, str]]:
    """Return the (key, label, action) hints for the bottom line, most useful to a newcomer first."""
    first = [
        "help",
        "leave",
        "next_panel",
        "zoom",
        "messages",
        "deciding",
        "next_unusual",
        "edit",
        "calls",
        "installer",
        "debug",
    ]
    explanation = model.explanation
    is_test = explanation.trace.header.target.startswith(TESTS_PREFIX)
    has_threads = (
        is_test and explanation.deciding is not None and explanation.deciding.basis == "held"
    )
    offered = {
        "calls": has_calls(model) or has_threads,
        "deciding": explanation.deciding is not None,
        "next_unusual": explanation.has_unusual_lines,
        "messages": explanation.chart is not None and len(explanation.chart.servers) > 1,
        "edit": model.has_source,
        "installer": explanation.topology is not None,
        "debug": explanation.trace.header.target != COMMAND_RACES,
        **dict.fromkeys(("what_if", "cause", "effect", "follow"), not is_test),
    }
    words = {"calls": "steps" if model.recorded else "threads"} if has_threads else {}
    known = [
        (key.shown.split()[0], words.get(key.action, key.word), key.action)
        for key in KEYS
        if key.word and offered.get(key.action, True)
    ]
    return sorted(known, key=lambda hint: first.index(hint[2]) if hint[2] in first else len(first))


def next_on_node(model: ViewerModel) -> None:
    """Go to the next step on the selected step's node."""
    _on_node(model, "later", model.facts.next)


def previous_on_node(model: ViewerModel) -> None:
    """Go to the previous step on the selected step's node."""
    _on_node(model, "earlier", model.facts.previous)


def _on_node(model: ViewerModel, word: str, find: Callable[[int], int]) -> None:
    """Jump to the step that `find` returns for the selected one, or say that there is none."""
    if model.check_ready():
        node = model.name(model.step).node
        model.jump(find(model.step), f"no {word} step on {node or 'no node'}")


def cause(model: ViewerModel) -> None:
    """Go to the step that sent the selected message or armed the selected timer."""
    if not model.check_ready():
        return
    outside = model.entry_at(model.step).is_external
    said = "this is an input, so no step caused it" if outside else "made at the start"
    model.jump(model.facts.cause(model.step), said)


def effect(model: ViewerModel) -> None:
    """Go to the first step that the selected one caused."""
    if not model.check_ready():
        return
    effects = model.facts.effects(model.step)
    model.jump(
        effects[0] if effects else 0,
        "none of the messages or timers of this step happen in the trace",
    )
    if len(effects) > 1:
        model.note = f"effect 1 of {len(effects)}; E: the next"


def sibling(model: ViewerModel) -> None:
    """Go to the next effect of the selected step's cause."""
    if not model.check_ready():
        return
    source = model.facts.cause(model.step)
    effects = model.facts.effects(source) if source else []
    if len(effects) < 2:
        model.note = "its cause has no other effect"
        return
    index = (effects.index(model.step) + 1) % len(effects) if model.step in effects else 0
    model.jump(effects[index])
    model.note = f"effect {index + 1} of {len(effects)} of step {source}"


def follow(model: ViewerModel) -> None:
    """Pin the selected message, and jump between its send and its delivery."""
    if not model.check_ready():
        return
    step = model.step
    facts = model.facts
    if model.pinned and step in model.pinned:
        model.jump(model.pinned[0] if step == model.pinned[1] else model.pinned[1])
    elif model.name(step).kind == Kind.DELIVER and facts.cause(step):
        model.pinned = facts.cause(step), step
        model.jump(model.pinned[0])
    else:
        taken = [
            effect_step
            for effect_step in facts.effects(step)
            if model.name(effect_step).kind == Kind.DELIVER
        ]
        if not taken:
            model.note = "no message of this step arrives"
            return
        model.pinned = step, taken[0]
        model.jump(taken[0])
    if model.pinned:
        model.note = f"follows {model.entry_at(model.pinned[1]).id}; m: other end, esc: clear"


def deciding(model: ViewerModel) -> None:
    """Go to the deciding step."""
    found = model.explanation.deciding
    if found is None:
        model.note = UNKNOWN_CAUSE
    else:
        model.jump(found.step or model.violating_step)


def installer(model: ViewerModel) -> None:
    """Go to the step that has installed the selected flow entry."""
    entries = flow_entries(model)
    topology = model.explanation.topology
    if not entries or topology is None:
        model.note = "there is no flow entry here"
        return
    entry = entries[min(model.entry_cursor, len(entries) - 1)]
    senders = (one for one in topology.initial_entries if (one.switch, one.entry) == entry[:2])
    lines = [describe_frame(frame) for one in [*senders][-1:] for frame in one.frames]
    place = f", at {' from '.join(lines)}" if lines else ""
    model.jump(entry.step, f"installed before step 1{place}")


def show_next_unusual(model: ViewerModel) -> None:
    """Show the source of the selected step's next unusual line."""
    frames = frames_of_step(model)
    chosen = chosen_frame(model, frames)
    lines = [
        index
        for index, (stack, frame) in enumerate(frames)
        if stack.what in (DECIDING_STACK, UNUSUAL_STACK) and frame is stack.line
    ]
    following = next((index for index in lines if index > chosen), min(lines, default=chosen))
    model.frame_offset += following - chosen
    if following == chosen:
        model.note = "this step has no other unusual line"
    else:
        model.note = f"unusual line {lines.index(following) + 1} of {len(lines)}"


def change_frame(model: ViewerModel, by: int) -> None:
    """Show the source of another frame of the selected step."""
    model.frame_offset += by
    model.note = "" if len(frames_of_step(model)) > 1 else "this step has no other frame"


ACTS: Mapping[str, Callable[[ViewerModel], None]] = {
    "down": lambda model: model.move(1),
    "up": lambda model: model.move(-1),
    "first": lambda model: model.first(),
    "last": lambda model: model.last(),
    "next_on_node": next_on_node,
    "previous_on_node": previous_on_node,
    "cause": cause,
    "effect": effect,
    "sibling": sibling,
    "follow": follow,
    "jump_back": lambda model: model.back(),
    "next_match": lambda model: model.go_to_next_match(True),
    "previous_match": lambda model: model.go_to_next_match(False),
    "clear": lambda model: model.release(),
    "fold": lambda model: model.fold(),
    "messages": lambda model: model.toggle_messages(),
    "calls": toggle_calls,
    "deciding": deciding,
    "installer": installer,
    "expand": lambda model: model.expand(),
    "next_unusual": show_next_unusual,
    "outer_frame": lambda model: change_frame(model, 1),
    "inner_frame": lambda model: change_frame(model, -1),
}

"""The function for each action that needs only the model."""
