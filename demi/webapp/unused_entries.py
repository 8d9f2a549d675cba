"""Name the accepted anomalies and stub responses that a search never used."""

from __future__ import annotations

from pathlib import Path

from demi.fuzzer.results import HuntResult
from demi.webapp.accepted import load_accepted
from demi.webapp.outside.notices import describe_unused_rules
from demi.webapp.outside.rules import load_rules


def describe_unused_entries(result: HuntResult) -> list[str]:
    """Return a sentence for each unused entry, unless the search was cut short before it could use them."""
    if result.found or result.interrupted or result.error:
        return []
    details = [advisory.first.violation.detail for advisory in result.advisories]
    return [
        *load_accepted(Path.cwd()).describe_unused(details),
        *describe_unused_rules(load_rules(Path.cwd()), result.notices),
    ]
