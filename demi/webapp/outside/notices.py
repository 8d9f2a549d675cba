"""Tell the user which outgoing calls the stub has answered, and which of their rules it never used."""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable, Mapping, Sequence

from demi.webapp.outside.stub import MAIL, StubRule

_ANSWERED_FROM = "A stub answered outgoing calls from "


def describe_calls(destinations: Iterable[str], used_rules: Collection[str]) -> list[str]:
    """Return a sentence for each destination that got the default response, and for each rule used."""
    defaults = [
        "A stub accepted outgoing mail; none was sent."
        if destination == MAIL
        else f"A stub answered outgoing {destination} with its default response; nothing was sent."
        " To give another response, set stubs in [tool.demi]."
        for destination in sorted(destinations)
    ]
    return [*defaults, *(f"{_ANSWERED_FROM}{location}." for location in sorted(used_rules))]


def describe_unused_rules(rules: Sequence[StubRule], notices: Iterable[str]) -> list[str]:
    """Return a sentence for each entry or file that answered nothing in a search.

    The runs happen in other processes, so their notices are the record of the rules they used.
    """
    used = re.findall(rf"^{_ANSWERED_FROM}(.*)\.$", "\n".join(notices), re.M)
    unused: Mapping[str, StubRule] = {
        rule.location: rule for rule in rules if rule.location not in used
    }
    return [
        f"The stub at {location} matched no outgoing call in this search"
        f" ({rule.method} {rule.host}{rule.path})."
        for location, rule in unused.items()
    ]
