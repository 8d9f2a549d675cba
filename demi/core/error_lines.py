"""Find the line in a server's output that says what first went wrong."""

from __future__ import annotations

import os
import re
from collections.abc import Sequence
from string import ascii_letters

_LEVEL = re.compile(
    r"\b(ERROR|FATAL|PANIC|SEVERE|CRITICAL|EMERG)\b"
    r"|(?i:(^|\[|level\W{1,3})(err|error|fatal|ftl|panic|crit|critical|emerg)\b)"
    r"|^[EF]\d{4,8} \d\d:\d\d:"  # glog and klog write only the first letter of a level.
)
_EXCEPTION = re.compile(
    r"\w(Error|Exception): |^Exception in |(?i:failed.{0,9}assert|assert.{0,200}failed)|what\(\):"
    r"| panicked at "
)
_OF_COMMAND = re.compile(r"[\w./-]+: (error|fatal|cannot|can't|could not|unable|failed)\b")
_AS_ROOT = re.compile(
    r"""\b(as|by|user|the) ["']?root\b(?![/.])|\broot["']? (execution|user|priv)""", re.I
)
_CHARACTERS = 400
OTHER_USER = 'give it another user: demi.Server("...", user="NAME")'


def without_colours(text: str) -> str:
    """Return a program's output without the escape codes that colour it."""
    return re.sub(r"\x1b\[[\d;]*m", "", text)


def find_first_error(lines: Sequence[str]) -> str:
    """Return the first line that is logged as an error, or else the first exception or assertion, or "".

    A line that only announces the cause comes with the next two.
    """
    for pattern in (_LEVEL, _EXCEPTION):
        for index, line in enumerate(lines):
            if pattern.search(without_colours(line)):
                is_heading = line.rstrip().lower().endswith((":", "===", "failed", "exception"))
                length = 3 if is_heading else 1
                text = " / ".join(map(str.strip, lines[index : index + length]))
                # A native export looks for these words, so none of them is cut in two.
                return (
                    text if len(text) <= _CHARACTERS else text[:_CHARACTERS].rstrip(ascii_letters)
                )
    return ""


def find_start_error(lines: Sequence[str]) -> str:
    """Return why a server has not started. That may be the error of a command that it has run."""
    of_command = (line[:_CHARACTERS] for line in lines if _OF_COMMAND.match(without_colours(line)))
    return next(of_command, "") or find_first_error(lines)


def refuses_root(text: str) -> bool:
    """Return whether a program's error says that it does not run as root, which demi does."""
    return _AS_ROOT.search(text) is not None and not os.getuid()
