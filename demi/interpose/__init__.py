"""The protocol `World`: what a scheduler knows of a system under test, whatever intercepts it.

If every step waits for permission and touches one node, then replaying, searching and
minimizing need no knowledge of what the system is.  A step that is not enabled is *reported*, never
raised: minimizing depends on it.

`actors`, `asyncio`, `threads`, `processes` and `black_box` are the ways of intercepting; `network` and
`framing` serve all of them.
What a world has to report that decides nothing (fallbacks taken, names that no node has) is kept by the
world, reported once after all runs, and never enters a trace: `Notices`.
Not here: choosing and naming events (`demi/scheduler`).
"""

from typing import TYPE_CHECKING

if not TYPE_CHECKING:
    from demi.core.moved import forwarder

    __getattr__ = forwarder(__name__)
