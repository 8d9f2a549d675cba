"""The interactive viewer: lanes, panels and a few keys, for a trace of any length; here, its keys.

What is shown is a pure function of (file, selected step, width), so everything but the
drawing of finished rows is plain Python that is tested without a terminal.

`step_facts.py` reads lines when they are looked at, `model.py` knows what is selected and shown, `panels.py`
says what stands beside them, `target_process.py` replays, `comparison.py` has two traces and other
runs.  Only `app.py`, `widgets.py`, `screens.py` and `campaign.py` know Textual.

Bindings, the help, the palette and the bottom line are made from one table of keys, so no help can be out of
date.  What a key does without a screen (moves along lanes and along messages) is a function of the model.
"""

from typing import TYPE_CHECKING

if not TYPE_CHECKING:
    from demi.core.moved import forwarder

    __getattr__ = forwarder(__name__)
