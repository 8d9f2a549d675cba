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
from textual.geometry import Size
from textual.screen import Screen

from demi.core.errors import DemiError
from demi.render.cells import Row
from demi.viewer.comparison import WhatIf
from demi.viewer.editor import editor_command
from demi.viewer.keys import ACTS, KEYS, hints
from demi.viewer.layout import NETWORK, SOURCE, STEPS, Box
from demi.viewer.model import ViewerModel
from demi.viewer.panes import chosen_frame, frames_of_step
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
)
from demi.viewer.wording import name_rows
from demi.viewer.workspace import Workspace

SLICE_SECONDS = 0.008  # of background work at a time: below what a finger notices
TICK_SECONDS = 0.02
FOLLOW_SECONDS = 0.5  # how often a growing file is looked at
WHEEL_ROWS = 3
ASKED = {
    "search": "type a text or an expression such as node:n1 term>=2; Enter goes to the next match",
    "filter": "kind:deliver node:n1 from:n2 label:Vote term>=2 -text; empty shows all",
    "save": "the file to write; an existing file is never overwritten",
    "goto": "the number of a step, or the beginning of an event's id",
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
        self.workspace = Workspace(lambda: self.model)
        self._boxes: list[Box] = []
        self._hinted: object = None
        self._looked = 0.0

    @property
    def model(self) -> ViewerModel:
        """The model that is currently shown."""
        return self.desk.model

    # ---- the pieces

    def compose(self) -> ComposeResult:
        """Create the widgets: the panes, the lanes and the prompt that lie over them, and the key bar."""
        yield Sheet(self._draw_panes, self.colours, "panes")
        yield Hints(hints(self.model), str, self.colours, self.model.plain)
        yield LanesWidget(lambda: self.model, self.colours)
        yield Prompt()

    def _draw_panes(self, width: int, height: int) -> list[Row]:
        """Return the rows of all panes."""
        titles = self.query_one(LanesWidget).picture.titles()
        return self.workspace.draw(self._boxes, width, titles) if self._boxes else []

    def on_mount(self) -> None:
        """Set up the layout, the periodic tick and the signal handlers when the viewer starts."""
        self.query_one(Prompt).done()
        lanes = self.query_one(LanesWidget)
        if self.model.plain:
            self.add_class("-ascii")
            lanes.styles.scrollbar_size_vertical = 0
        lanes.focus()
        self.show()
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
        self.show(event.size)

    def show(self, size: Size | None = None) -> None:
        """Lay out the panes and redraw everything from the model."""
        screen = self.screen_stack[0]
        width, height = size or self.size
        for lanes in screen.query(LanesWidget):
            lanes.renew()
            self.workspace.cut_words = lanes.picture.list_cut_words()
            boxes = self.workspace.boxes((width, height))
            if boxes != self._boxes:
                self._boxes = boxes
                # The lanes hold the key bindings, so they stay, with no size, while they are hidden.
                box = next((box for box in boxes if box.pane == STEPS), Box(STEPS, 0, 0, 0, 0))
                lanes.styles.offset = box.x + 1, box.y + 2
                lanes.styles.width = box.inner[0]
                lanes.styles.height = max(0, box.inner[1] - 1)
                screen.query_one(Prompt).styles.offset = 0, max(0, height - 2)
            lanes.renew()
            if self._hinted != (self.model, self.model.version):
                self._hinted = self.model, self.model.version
                screen.query_one(Hints).hints = hints(self.model)
        for piece in (*screen.query(Sheet), *screen.query(Hints)):
            piece.refresh()

    def _pane_at(self, event: events.MouseEvent) -> str:
        """Return the pane under the mouse, or "" while another screen covers them."""
        x, y = event.screen_offset
        inside = (
            box for box in self._boxes if 0 <= x - box.x < box.width and 0 <= y - box.y < box.height
        )
        return next((box.pane for box in inside), "") if len(self.screen_stack) == 1 else ""

    def on_click(self, event: events.Click) -> None:
        """Focus the pane that was clicked."""
        if pane := self._pane_at(event):
            self.action_pane(pane)

    def on_mouse_scroll_down(self, event: events.MouseScrollDown) -> None:
        """Scroll the pane under the mouse."""
        self._run_action(self.workspace.scroll, self._pane_at(event), WHEEL_ROWS)

    def on_mouse_scroll_up(self, event: events.MouseScrollUp) -> None:
        """Scroll the pane under the mouse."""
        self._run_action(self.workspace.scroll, self._pane_at(event), -WHEEL_ROWS)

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
        if told:
            self.desk.show_arrived_run()
        if busy or grew or told:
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
        box = next(box for box in self._boxes if box.pane == self.workspace.focus)
        return max(1, box.height - 4)

    def action_act(self, name: str) -> None:
        """Perform the named action from the table of keys."""
        space = self.workspace
        spot = self.model.selected_ref
        rows = {"down": 1, "up": -1, "page_down": self._page(), "page_up": -self._page()}.get(name)
        if rows is not None and space.focus == STEPS:
            self._run_action(self.model.move, rows)
        elif rows is not None:
            self._run_action(space.scroll, space.focus, rows)
        elif name == "clear" and (space.focus != STEPS or space.is_zoomed):
            space.is_zoomed = False
            self.action_pane(STEPS)
        elif name == "calls" and self.desk.threads is not None:
            self._run_action(self.desk.toggle_threads)
        elif name == "details" and space.focus == NETWORK:
            self.action_act("installer")
        elif name == "details" and spot is not None and spot.folded and not spot.mark:
            self.action_act("expand")
        elif name == "installer":
            self._run_action(ACTS[name], self.model)
            space.reveal(SOURCE)
            self.show()
        elif name in ACTS:
            self._run_action(ACTS[name], self.model)
        else:
            getattr(self, f"action_{name}")()

    def action_pane(self, pane: str) -> None:
        """Focus a pane."""
        self._run_action(self.workspace.focus_on, pane)

    def action_next_panel(self) -> None:
        """Focus the next pane."""
        self._run_action(self.workspace.turn, 1)

    def action_previous_panel(self) -> None:
        """Focus the previous pane."""
        self._run_action(self.workspace.turn, -1)

    def action_zoom(self) -> None:
        """Give the focused pane the whole terminal, or restore the others."""
        self.workspace.is_zoomed = not self.workspace.is_zoomed
        self.show()

    def action_panels(self) -> None:
        """Show or hide all panes but the steps."""
        self.workspace.has_panes = not self.workspace.has_panes
        self.action_pane(STEPS)

    def action_diff(self) -> None:
        """Start or stop comparing the trace with its original."""
        self._run_action(self.desk.diff)

    def action_edit(self) -> None:
        """Open the line of the source pane in the user's editor."""
        model = self.model
        frames = frames_of_step(self.model)
        listing = model.sources.listing(frames[chosen_frame(model, frames)][1]) if frames else None
        if listing is None or listing.path is None:
            model.note = (
                f"{listing.frame.file}: {listing.status}"
                if listing
                else "this step has no source line"
            )
        elif words := editor_command(listing.path, listing.line):
            self._run_in_terminal(words, "an editor", words)
            model.sources.forget()
        else:
            model.note = f"set $EDITOR to open {listing.frame.file}:{listing.line}"
        self.show()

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

        title = f"What if, in place of {self.model.unit} {self.model.step}:"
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
        step = 0 if self.model.recorded else self.model.step
        words = ["demi", "replay", self.path, *self.words]
        until = ["--until", str(step)] if step and step < self.model.steps else []
        line = shlex.join([*words, *until])
        self.copy_to_clipboard(line)
        self.model.note = f"copied: {line}"
        self.show()

    def action_debug(self) -> None:
        """Suspend the viewer and run `demi debug` at the selected step."""
        model = self.model
        path = self.desk.path if model.recorded else model.facts.source.path
        # Without --at, the debugger goes to the very line of the cause.
        is_cause = model.step == model.deciding_step
        place = [] if is_cause else ["--at", str(max(1, model.step))]
        if model.recorded and not is_cause:
            place = [
                word
                for _, frame in frames_of_step(model)[:1]
                for word in ("--break", f"{frame.file}:{frame.line}")
            ]
        words = ["demi", "debug", str(path), *self.words, *place]
        self._run_in_terminal([sys.executable, "-m", *words], "a debugger", words)
        self.show()

    def _run_in_terminal(self, words: list[str], what: str, shown: list[str]) -> None:
        """Suspend the viewer while a program has the terminal."""
        try:
            with self.suspend():
                before = signal.signal(
                    signal.SIGINT, lambda number, frame: None
                )  # It is the program's.
                try:
                    if subprocess.run(words, check=False).returncode:
                        input("Press enter to return to the trace ")  # what it said is gone then
                except OSError as error:
                    self.model.note = f"cannot start {words[0]}: {error.strerror}"
                finally:
                    signal.signal(signal.SIGINT, before)
        except SuspendNotSupported:
            self.model.note = f"there is no terminal for {what}; run: {shlex.join(shown)}"

    def action_help(self) -> None:
        """Open the help page."""
        self._open_page(help_rows(self.model.plain, self.model.unit))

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
        self.query_one(Prompt).ask(what, text, name_rows(ASKED[what], self.model.unit))

    def on_prompt_typed(self, event: Prompt.Typed) -> None:
        """Apply the text that was entered at the prompt, or do nothing if it was cancelled."""
        self.query_one(Prompt).done()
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
