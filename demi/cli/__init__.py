"""The command line, which alone reads configuration and talks to people; here, what writes its messages.

A command emits *messages* (`messages.py`), each of which carries both of its forms, for
people and as NDJSON for programs, so no command ever asks which mode it runs in and the two modes cannot
drift apart.

Texts for people are a head of ten columns and a body.  Control characters are escaped here, once, for
everything.  Colour only repeats what the words say.  Not here: progress (`progress.py`).
"""

from typing import TYPE_CHECKING

if not TYPE_CHECKING:
    from demi.core.moved import forwarder

    __getattr__ = forwarder(__name__)
