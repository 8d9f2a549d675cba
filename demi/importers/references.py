"""Resolve references from a request to the responses that came before it.

- `$0.item_id` is the field of that name in the response to setup request 0, or the field most like it. If the
  response has none, it comes from the list that was fetched next, or from the request itself.
- `$.code=ann` is the first field `code` of any response, or `ann` if there is none.
- `${0#/data/id}` is what a JSON pointer names in response 0, as in an OpenAPI link.

Traces store these references, so what they resolve to must not change.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any

from demi.importers.openapi import at_pointer

NAMED = re.compile(r"(?:^|_)(id|uuid|pk|code|key|slug|number)$|[a-z]I[dD]$|^id_")
"""Matches the names of fields that identify something."""
_BY_NAME = re.compile(r"\$(\d+)\.(\w+)")
_BY_POINTER = re.compile(r"\$\{(\d+)#([^{}]*)\}")
_IN_ANY = re.compile(r"\$\.(\w+)=([^/?&]*)")
_BARE_IDENTIFIER = re.compile(r"(?=.*\d)[\w-]{1,40}")
_UNRELATED = 9


@dataclass(slots=True)
class Responses:
    """The setup requests of one run, with their references resolved, and the responses' bodies."""

    exchanges: dict[int, tuple[Mapping[str, Any], Any]] = field(default_factory=dict)

    def resolve(self, value: object) -> Any:
        """Return a path, body or header with its references replaced."""
        if isinstance(value, dict):
            return {name: self.resolve(entry) for name, entry in value.items()}
        if isinstance(value, list):
            return [self.resolve(entry) for entry in value]
        if not isinstance(value, str) or "$" not in value:
            return value
        if whole := _BY_NAME.fullmatch(value):
            return self._by_name(whole)
        if whole := _BY_POINTER.fullmatch(value):
            return self._by_pointer(whole)
        value = _IN_ANY.sub(lambda match: str(self._in_any(match[1], match[2])), value)
        value = _BY_POINTER.sub(lambda match: str(self._by_pointer(match)), value)
        return _BY_NAME.sub(lambda match: str(self._by_name(match)), value)

    def _by_pointer(self, reference: re.Match[str]) -> object:
        """Resolve a `${N#/pointer}` reference in response N, falling back to 1."""
        _, response = self.exchanges.get(int(reference[1]), ({}, None))
        found = at_pointer(response, reference[2])
        return 1 if found is None else found

    def _in_any(self, name: str, default: str) -> object:
        """Return the first field with this name in any response or request body, or else `default`."""
        ordered = [self.exchanges[number] for number in sorted(self.exchanges)]
        bodies = [response for _, response in ordered] + [sent.get("body") for sent, _ in ordered]
        found = (_find_field(body, name, exact=True) for body in bodies)
        return next((value for value in found if value is not None), default)

    def _by_name(self, reference: re.Match[str]) -> Any:
        """Resolve a `$N.field` reference from response N, a listing after it, or the request itself."""
        number = int(reference[1])
        name = reference[2]
        request, response = self.exchanges.get(number, ({}, None))
        following, listing = self.exchanges.get(number + 1, ({}, None))
        path = request.get("path", "")
        row = None
        if following.get("method") == "GET" and following["path"].rstrip("/") == path.rstrip("/"):
            row = _most_similar_row(listing, request.get("body"))
        in_path = path_values(request.get("operation", "").partition(" ")[2], path)
        if not isinstance(response, dict | list):  # `true`, or a number that is not this field
            sent = _find_field(request.get("body"), name, exact=True) or in_path.get(name)
            if sent is not None:
                return sent
        if type(response) is int or (
            isinstance(response, str) and row is None and _BARE_IDENTIFIER.fullmatch(response)
        ):
            return response
        for exact in (True, False):
            for source in (response, row, request.get("body"), in_path):
                found = _find_field(source, name, exact)
                if found is not None:
                    return found
        return 1


def path_values(template: str, path: str) -> dict[str, str]:
    """Return the values that a path has for the parameters of its template."""
    pairs = zip(template.split("/"), path.partition("?")[0].split("/"), strict=False)
    return {
        part[1:].partition(":")[0].rstrip("}"): value for part, value in pairs if part[:1] == "{"
    }


def _most_similar_row(listing: object, sent: object) -> Any:
    """Return the last of the rows that share the most fields with the body that was sent."""
    while isinstance(listing, dict):
        listing = next((entry for entry in listing.values() if isinstance(entry, list)), None)
    rows = [row for row in listing if isinstance(row, dict)] if isinstance(listing, list) else []
    fields = sent if isinstance(sent, dict) else {}
    return max(
        reversed(rows),
        key=lambda row: sum(row.get(name) == value for name, value in fields.items()),
        default=None,
    )


def _rank(name: str, wanted: str) -> int:
    """Rank the response field `name` as a source for the parameter `wanted`, preferring id-like names;
    lower is better.
    """
    noun = re.sub(NAMED, "", wanted).lower()
    tests = (
        name in ("id", "_id", "uuid", "pk"),
        re.search(r"_id$|I[dD]$", name) is not None and noun[:4] in name.lower(),
        re.search(r"_id$|I[dD]$", name) is not None,
        name in wanted or wanted in name,
        NAMED.search(name) is not None or name.endswith(("code", "number")),
        name in ("name", "username", "title"),
    )
    return next((index for index, passed in enumerate(tests) if passed), _UNRELATED)


def _find_field(body: object, name: str, exact: bool) -> Any:
    """Return the field of that name in the top three levels, or unless `exact` the one most like it."""
    for _ in range(3):
        if isinstance(body, list):
            body = body[-1] if body else None
        if not isinstance(body, dict):
            return None
        plain = {
            key: value
            for key, value in body.items()
            if isinstance(value, int | str) and value != ""
        }
        if name in plain:
            return plain[name]
        if not exact:
            best = min(plain, key=lambda key: _rank(key, name), default=None)
            if best is not None and _rank(best, name) < _UNRELATED:
                return plain[best]
            for value in plain.values():
                if isinstance(value, str) and re.match(r"(https?://[^/]+)?/\S+$", value):
                    return value.rstrip("/").rsplit("/", 1)[-1]
        body = next((value for value in body.values() if isinstance(value, dict | list)), None)
    return None
