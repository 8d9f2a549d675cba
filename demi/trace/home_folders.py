"""Remove the home folder of the recording user from a trace that is to be shared as a page or a ticket."""

from __future__ import annotations

import os
import re
from collections.abc import Iterable
from dataclasses import replace

from msgspec import structs

from demi.core.redaction import Redactor
from demi.core.secrets import MASK, is_masking
from demi.trace.model import Entry, Trace
from demi.trace.redaction import redact_footer, redact_output

HOME = "home"
"""The key of a header that names a home folder which the logs contain, and which has no usual path."""
_BEFORE = r"(?:(?<![\w.~/-])|(?<=\.\.)|(?<=://)|(?<=\\[nt]))"
_USUAL = r"(?:/home|/Users)/[\w.@-]*\w|/root"
# The path of an HTTP request, such as `GET /home/feed`, is no folder.
_USUAL_IN_TEXT = re.compile(
    rf"(?<!GET )(?<!PUT )(?<!POST )(?<!PATCH )(?<!DELETE ){_BEFORE}({_USUAL})/|=({_USUAL})\b"
)


def _own_home() -> str:
    return os.path.expanduser("~").rstrip("/~")


def note_unusual_home(entries: Iterable[Entry]) -> dict[str, str]:
    """Return the key for a header, if another user could not tell this user's home in the logs."""
    home = _own_home()
    if not home or re.fullmatch(_USUAL, home):
        return {}
    return {HOME: home} if any(home in line for entry in entries for line in entry.log) else {}


def find_homes(trace: Trace, *names: str) -> Redactor:
    """Return what writes `~` for the home folders in a trace, and in some names that are shown with it."""
    header = trace.header
    footer = trace.footer
    texts = [*names, repr((header.target, header.config, header.boot, header.original, footer))]
    for entry in trace:
        texts += entry.log
        if entry.fail or entry.extra:
            texts.append(repr((entry.fail, entry.extra)))
    text = "\n".join(texts)
    homes = {first or second for first, second in _USUAL_IN_TEXT.findall(text)}
    homes |= {
        home for home in (_own_home(), str(header.extra.get(HOME, ""))) if home and home in text
    }
    rules = [(rf"{_BEFORE}{re.escape(home)}(?![\w-])", "~") for home in sorted(homes, reverse=True)]
    if "user.name=" in text:  # Servers in Java log their system properties.
        rules.append((r"(?<=user\.name=)[\w.@-]+", MASK))
    return Redactor(rules if is_masking() else ())


def hide_homes(trace: Trace, homes: Redactor) -> Trace:
    """Return a trace for display. The ids of its events stay, because other events refer to them."""
    if not homes:
        return trace
    header = trace.header
    parts = "target", "config", "boot", "original", "extra"
    header = replace(header, **{name: homes.data(getattr(header, name)) for name in parts})
    shown = (redact_output(homes, entry) for entry in trace)
    entries = tuple(structs.replace(entry, msg=homes.data(entry.msg)) for entry in shown)
    return Trace(header, entries, trace.footer and redact_footer(homes, trace.footer))
