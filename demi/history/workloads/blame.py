"""Put a missed deadline down to a client, if a fresh client of the same server has got what it lacks."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace

from demi.core.clusters.client_lines import OK
from demi.core.clusters.evidence import LAST_CALL, OUTAGE
from demi.core.clusters.guarantees import CLIENT_STALE, CLIENT_STUCK
from demi.core.clusters.operations import Call
from demi.core.invariant import Detail
from demi.core.locations import WORKLOAD_CLIENT

_ADVICE = (
    "A new client of the same server worked meanwhile. So the defect is in the client or its library, unless"
    " the server neglects only that client's connection."
)


class FreshResults:
    """The successes of the fresh clients since the last fault, in their last and their present visits."""

    def __init__(self) -> None:
        self._last: dict[str, list[Call]] = {}
        self._present: dict[str, list[Call]] = {}

    def note_call(self, call: Call) -> None:
        if call.status == OK:
            self._present.setdefault(call.server, []).append(call)

    def note_end_of_visit(self, server: str) -> None:
        self._last[server] = self._present.pop(server, [])

    def blame(self, found: Detail, has_missing: Callable[[Call, Detail], bool]) -> Detail:
        """Return a finding that names the client in place of its server, or else `found`."""
        evidence = found.evidence
        if not (evidence and evidence.wrong and found.nodes):
            return found
        server = found.nodes[0]
        name = evidence.wrong.name
        calls = [*self._last.get(server, ()), *self._present.get(server, ())]
        calls = [one for one in calls if one.name == name]
        if evidence.symptom == OUTAGE:
            calls = [] if found.key else calls  # Other outages are no failures of calls.
            what = f"keeps failing {name}, while a fresh client is served"
            key = CLIENT_STUCK
        else:
            calls = [one for one in calls if has_missing(one, found)]
            what = f"lacks what a fresh client gets: {_name_missing(found)}"
            key = CLIENT_STALE
        if not calls:
            return found
        return replace(
            found,
            nodes=(WORKLOAD_CLIENT, server),
            text=f"the client of {server} {what}",
            key=key,
            rows=(*found.rows, ("fresh", str(calls[-1]), OK if key == CLIENT_STUCK else "has it")),
            advice=_ADVICE,
        )


def _name_missing(found: Detail) -> str:
    assert found.evidence is not None
    is_own_sentence = any(label == LAST_CALL for label, _, _ in found.rows)
    is_of_value = found.evidence.values and not is_own_sentence
    return str(found.evidence.values[0]) if is_of_value else found.text
