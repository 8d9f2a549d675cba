"""Keep "step" to one meaning on a screen: beside a numbered story, the rows of the trace are events."""

from __future__ import annotations

import re

_STEP = re.compile(
    r"""'[^']*'(?!\w)|"[^"]*"|deciding step|\b(?P<article>a )?(?P<word>step)(?=s?\b)"""
)


def name_rows(text: str, unit: str) -> str:
    """Return one of the viewer's sentences with `unit` for "step". Quoted text is the user's, and stays."""
    if unit == "step":
        return text

    def rename(match: re.Match[str]) -> str:
        if match["word"] is None:
            return match[0]
        return f"an {unit}" if match["article"] else unit

    return _STEP.sub(rename, text)
