"""The interactive terminal viewer for traces of any length.

What is shown is a pure function of the file, the selected step and the width, so almost everything is
tested without a terminal. `model.py` tracks the selection, `lanes.py` and `panes.py` produce the rows,
`layout.py` and `workspace.py` arrange them, `target_process.py` replays, and `comparison.py` compares two
traces. Only `app.py`, `widgets.py`, `screens.py` and `campaign.py` use Textual.

Key bindings, the help, the palette and the bottom line all come from the table in `keys.py`.
"""
