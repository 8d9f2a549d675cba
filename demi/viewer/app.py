"""The viewer's Textual application: it passes keys to the model and draws the model.

Every key ends in `show()`, which redraws from the model, so no state is duplicated. Long work runs in
slices between keys.
"""

from __future__ import annotations

import gc
import shlex
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Iterable
from functools import partial

from textual import events
from textual.app import ComposeResult, SuspendNotSupported, SystemCommand
from textual.command import CommandPalette
from textual.containers import Container
from textual.screen import Screen

from demi.core.errors import DemiError
from demi.viewer.comparison import WhatIf
from demi.viewer.keys import ACTS, KEYS, hints
from demi.viewer.lanes import Picture
from demi.viewer.model import ViewerModel
from demi.viewer.screens import MenuChoice, Page, Rows, detail_rows, help_rows
from demi.viewer.widgets import (
    GONE,
    Hints,
    LanesWidget,
    Prompt,
    Sheet,
    ThemedApp,
    exit_with_terminal,
    is_terminal_gone,
    panel_rows,
    title_rows,
)

SLICE_SECONDS = 0.008  # of background work at a time: below what a finger notices
TICK_SECONDS = 0.02
FOLLOW_SECONDS = 0.5  # how often a growing file is looked at
WIDE = 140  # columns from which the panels stand at the right
SIDE = 60  # their width there
TWO_COLUMNS = 120  # columns from which they stand in two columns below
BELOW_MIN, BELOW_MAX = 5, 14  # their height there
ASKED = {
    "search": "type a text or an expression such as node:n1 term>=2; Enter goes to the next match",
    "filter": "kind:deliver node:n1 from:n2 label:Vote term>=2 -text; empty shows all",
    "save": "the file to write; an existing file is never overwritten",
    "goto": "a step's number, or the beginning of an event's id",
}


class Viewer(ThemedApp[int]):
    """The Textual application that shows one trace, or two side by side.

    `path` is the trace's path, for the command that `y` copies.
    """

    CSS_PATH = "viewer.tcss"
    TITLE = "demi"
    ENABLE_COMMAND_PALETTE = True

    def __init__(self, model: ViewerModel, path: str, words: tuple[str, ...] = ()) -> None:
        """Show `model`, the trace at `path`. `words` are extra arguments for the demi commands that the
        viewer copies or runs.
        """
        super().__init__()
        self.desk = WhatIf(model)
        self.path = path
        self.words = words
        self.failure: Exception | None = None
        self.shown_panels = True
        self.turned = 0
        self._looked = 0.0

    @property
    def model(self) -> ViewerModel:
        """The model that is currently shown."""
        return self.desk.model

    # ---- the pieces

    def compose(self) -> ComposeResult:
        """Create the widgets: the title, the lanes, the side panels, the prompt and the key hints."""
        with Container(id="main"):
            with Container(id="left"):
                yield Sheet(title_rows(lambda: self.model, self._picture), self.colours, "top")
                yield LanesWidget(lambda: self.model, self.colours)
            yield Sheet(
                panel_rows(lambda: self.model, self._columns, lambda: self.turned),
                self.colours,
                "side",
            )
        yield Prompt()
        yield Hints(hints(self.model), lambda: self.model.note, self.colours, self.model.plain)

    def _picture(self) -> Picture:
        """Return the lanes widget's current `Picture`."""
        return self.query_one(LanesWidget).picture

    def on_mount(self) -> None:
        """Set up the layout, the periodic tick and the signal handlers when the viewer starts."""
        self.query_one(Prompt).done()
        lanes = self.query_one(LanesWidget)
        if self.model.plain:
            self.add_class("-ascii")
            lanes.styles.scrollbar_size_vertical = 0
        lanes.focus()
        self._lay_out_panels(self.size.width, self.size.height)
        self.set_interval(TICK_SECONDS, self._tick)
        self._restore_on_signals()
        if not self.is_headless:
            exit_with_terminal()
        gc.freeze()

    def on_unmount(self) -> None:
        """Let the garbage collector see the objects again that `on_mount` froze."""
        gc.unfreeze()

    def _restore_on_signals(self) -> None:
        """Exit cleanly on SIGTERM and SIGHUP, so that the terminal is restored."""
        loop = self._loop
        for number in (signal.SIGTERM, signal.SIGHUP):
            try:
                if loop is not None:
                    loop.add_signal_handler(number, self.exit, 128 + number)
            except (
                NotImplementedError,
                ValueError,
                RuntimeError,
            ):  # not the main thread, or Windows
                return

    def on_resize(self, event: events.Resize) -> None:
        """Lay out the panels again for the terminal's new size."""
        self._lay_out_panels(event.size.width, event.size.height)

    def _columns(self) -> int:
        """Return the number of panel columns for the current width."""
        width = self.size.width
        return 2 if TWO_COLUMNS <= width < WIDE else 1

    def _lay_out_panels(self, width: int, height: int) -> None:
        """Lay out the panels to the right if there is room, else below, else not at all."""
        side = self.query_one("#side", Sheet)
        wide = width >= WIDE
        main = self.query_one("#main", Container)
        main.styles.layout = "horizontal" if wide else "vertical"
        main.set_class(wide, "-wide")
        side.display = self.shown_panels and (wide or height >= 16)
        wanted = len(self.model.lines) + 3
        below = max(BELOW_MIN, min(BELOW_MAX, (height - 4) // 3), height - wanted - 1)
        side.styles.width = SIDE if wide else "100%"
        side.styles.height = "100%" if wide else below
        self.show()

    def show(self) -> None:
        """Redraw everything from the model."""
        for lanes in self.query(LanesWidget):
            lanes.renew()
        for piece in (*self.query(Sheet), *self.query(Hints)):
            piece.refresh()

    # ---- work between keys

    def _tick(self) -> None:
        """Do periodic work: continue long tasks, check whether the file grew, and collect replay results."""
        model = self.model
        busy = model.work is not None or model.is_reading
        now = time.monotonic()
        if busy:
            self._pump()
        grew = False
        if now - self._looked >= FOLLOW_SECONDS:
            self._looked = now
            grew = model.refresh()
            if not self.is_headless and is_terminal_gone():
                self.exit(GONE)
        told = model.live.poll()
        if told and self.desk.show_arrived_run():
            self._lay_out_panels(self.size.width, self.size.height)
        elif busy or grew or told:
            self.show()

    def _handle_exception(self, error: Exception) -> None:
        """Store an exception, so that the command line can report it once the terminal is restored."""
        self.failure = error
        super()._handle_exception(error)

    def _fatal_error(self) -> None:
        """Close without Textual's own traceback, which shows the values of all variables."""
        self._close_messages_no_wait()

    # ---- actions; names as in the table of keys

    def _run_action(self, what: Callable[..., object], *words: object) -> None:
        """Call a model action, do a slice of any work that it started, and redraw."""
        what(*words)
        self._pump()
        self.show()

    def _pump(self) -> None:
        """Do one time slice of the model's background work."""
        end = time.monotonic() + SLICE_SECONDS
        if self.model.pump(lambda: time.monotonic() < end):
            gc.freeze()  # what is known of a trace stays; looking through it would delay a key

    def _page(self) -> int:
        """Return the number of rows that one page-up or page-down moves."""
        return max(1, self.query_one(LanesWidget).size.height - 2)

    def action_act(self, name: str) -> None:
        """Perform the named action from the table of keys."""
        if name in ACTS:
            self._run_action(ACTS[name], self.model)
        elif name in ("page_down", "page_up"):
            self._run_action(
                self.model.move, self._page() if name == "page_down" else -self._page()
            )
        else:
            getattr(self, f"action_{name}")()

    def action_next_panel(self) -> None:
        """Rotate the panels forwards."""
        self.turned += 1
        self.show()

    def action_previous_panel(self) -> None:
        """Rotate the panels backwards."""
        self.turned -= 1
        self.show()

    def action_panels(self) -> None:
        """Show or hide the panels."""
        self.shown_panels = not self.shown_panels
        self._lay_out_panels(self.size.width, self.size.height)

    def action_diff(self) -> None:
        """Start or stop comparing the trace with its original."""
        self.desk.diff()
        self._lay_out_panels(self.size.width, self.size.height)

    # ---- what if

    def action_what_if(self) -> None:
        """Offer a menu of other events that could replace the selected step."""
        events = self.desk.choices()
        if not events:
            self.show()
            return

        def on_chosen(event: str | None) -> None:
            """Request the alternative run for the event chosen in the menu, if any."""
            if event:
                self._run_action(self.desk.what_if, event, events[event])

        title = f"What if, in place of step {self.model.step}:"
        self.push_screen(MenuChoice(title, list(events), self.colours, self.model.plain), on_chosen)

    def action_passing(self) -> None:
        """Request the nearest passing run, in which one race is reversed."""
        self._run_action(self.desk.request_passing_run)

    def action_save(self) -> None:
        """Ask for a file name under which to save the alternative run."""
        name = self.desk.suggest_file_name()
        if name:
            self._show_prompt("save", name)
        self.show()

    def action_leave(self) -> None:
        """Quit the viewer with exit code 0."""
        self.exit(0)

    def action_copy(self) -> None:
        """Copy the command that replays the trace up to the selected step."""
        step = self.model.step
        words = ["demi", "replay", self.path, *self.words]
        until = ["--until", str(step)] if step and step < self.model.steps else []
        line = shlex.join([*words, *until])
        self.copy_to_clipboard(line)
        self.model.note = f"copied: {line}"
        self.show()

    def action_debug(self) -> None:
        """Suspend the viewer and run `demi debug` at the selected step."""
        path, step = self.model.facts.source.path, max(1, self.model.step)
        words = [sys.executable, "-m", "demi", "debug", str(path), *self.words, "--at", str(step)]
        try:
            with self.suspend():
                before = signal.signal(
                    signal.SIGINT, lambda number, frame: None
                )  # Ctrl-C is its own
                try:
                    if subprocess.run(words, check=False).returncode:
                        input("Press enter to return to the trace ")  # what it said is gone then
                finally:
                    signal.signal(signal.SIGINT, before)
        except SuspendNotSupported:
            self.model.note = "there is no terminal for a debugger; run: " + shlex.join(
                ["demi", *words[3:]]
            )
        self.show()

    def action_help(self) -> None:
        """Open the help page."""
        self._open_page(help_rows(self.model.plain))

    def action_details(self) -> None:
        """Open the page with the full details of the selected step."""
        self._open_page(detail_rows(self.model))

    def _open_page(self, rows: Rows) -> None:
        """Open a scrollable page with these rows."""
        self.push_screen(Page(rows, self.colours, self.model.plain))

    # ---- asking

    def action_search(self) -> None:
        """Prompt for a text to search for."""
        self._show_prompt("search", self.model.needle)

    def action_filter(self) -> None:
        """Prompt for a filter on the steps."""
        self._show_prompt("filter", self.model.filter)

    def action_goto(self) -> None:
        """Prompt for a step number or event id to go to."""
        self._show_prompt("goto", "")

    def _show_prompt(self, what: str, text: str) -> None:
        """Show the input prompt for a search, filter, file name or step, prefilled with `text`."""
        self.query_one(Hints).display = False
        self.query_one(Prompt).ask(what, text, ASKED[what])

    def on_prompt_typed(self, event: Prompt.Typed) -> None:
        """Apply the text that was entered at the prompt, or do nothing if it was cancelled."""
        self.query_one(Prompt).done()
        self.query_one(Hints).display = True
        self.query_one(LanesWidget).focus()
        if event.text is None:
            self.show()
            return
        answer = {
            "search": self.model.search,
            "filter": self.model.set_filter,
            "goto": self.model.goto,
            "save": self.desk.keep,
        }[event.what]
        try:
            self._run_action(answer, event.text)
        except DemiError as error:
            self.model.note = f"{error.what}; {error.remedy}" if error.remedy else error.what
            self.show()

    def on_lanes_widget_placed(self, event: LanesWidget.Placed) -> None:
        """Redraw after the lanes have been resized."""
        self.show()

    def on_lanes_widget_picked(self, event: LanesWidget.Picked) -> None:
        """Select the row that was clicked."""
        self._run_action(self.model.select, event.row)

    # ---- the palette

    def action_command_palette(self) -> None:
        """Open the palette in which all actions can be searched by name."""
        self.push_screen(CommandPalette(placeholder="An action, or a part of its name"))

    def get_system_commands(self, screen: Screen[object]) -> Iterable[SystemCommand]:
        """Yield an entry of the command palette for each key binding, and one for the colour theme."""
        for key in KEYS:
            if key.action == "command_palette":
                continue
            name = key.action.replace("_", " ")
            act = partial(self.action_act, key.action)
            yield SystemCommand(name, f"{key.help}  (key {key.shown})", act)
        yield SystemCommand("theme", "Choose another colour theme.", self.action_change_theme)
