"""Requests as they are sent, and what their answers say for later ones.

`$0.item_id` in a path or a body stands for what the answer to the first request has by that name, or by the
name that is most like it; where the answer does not say it, the list that is asked for next does, or what was
asked.  `$.code=ann` stands for the first `code` that any answer has, and for `ann` where none does.

A recorded request is sent as it was, `$` and all, but for the words that its key `made` names: each stands at
one `WordPlace` of the request, and an answer had made it up at another.

Not here: sending, as each kind of client does that in its own way.
"""

from __future__ import annotations

import json
import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any
from urllib.parse import quote, urlencode

from demi.history.serial import ServiceRequest

NAMED = re.compile(r"(?:^|_)(id|uuid|pk|code|key|slug|number)$|[a-z]I[dD]$|^id_")
"""Names of fields by which things are known."""


WordPlace = Sequence[Any]
"""Where a word stands: keys and indexes down to a text or number, and which word of it is meant.

In a request it begins with `path`, `headers` or `body`; in what was answered with the number of the request,
and then `headers` or `body`."""


def words(text: str) -> list[str]:
    """What may be a name of something in a text, in a link or in a header."""
    return re.findall(WORD, text)


def word_at(value: Any, place: WordPlace) -> str | None:
    """The word that stands there; None where nothing does."""
    *path, nth = place
    for step in path:
        try:
            value = value[step]
        except (KeyError, IndexError, TypeError):
            return None
    found = [] if value is None or isinstance(value, bool) else words(str(value))
    return found[nth] if nth < len(found) else None


WORD = r"[\w.~+-]+"


@dataclass(slots=True)
class HttpSession:
    """What the clients of one run have been told, which later requests refer to.  Sends nothing itself.

    Who logs in does so among the first requests, for all clients.  `user` of a request: which of several
    sends it, 0 for the first.
    """

    _answers: dict[int, tuple[Any, Any]] = field(
        default_factory=dict
    )  # number -> (asked, answered)
    _headers: dict[int, dict[str, str]] = field(default_factory=dict)  # by user
    _said: dict[int, Mapping[str, Any]] = field(default_factory=dict)  # to recorded requests

    def ask(self, request: ServiceRequest) -> tuple[str, str, dict[str, str], bytes]:
        """Method, path, headers and body, with all references filled in."""
        if "made" in request:
            request = self._repeated(request)
            headers, path = dict(request["headers"]), request["path"]
            body: Any = request.get("body")
        else:
            headers = {
                "accept": "application/json",
                **{
                    name: str(one) for name, one in self._filled(request.get("headers", {})).items()
                },
                **self._headers.get(request.get("user", 0), {}),
            }
            if "host" in request:
                headers["host"] = request["host"]
            path, body = self._filled(request["path"]), self._filled(request.get("body"))
        path = quote(str(path), safe="/?&=%+:@,;$!*'()~")
        if "body" not in request:
            return request["method"], path, headers, b""
        form = request.get("form")
        if form == "multipart":
            headers["content-type"] = f"multipart/form-data; boundary={BOUNDARY}"
            return request["method"], path, headers, _parts(body, request.get("files", ()))
        if form == "urlencoded":
            headers["content-type"] = "application/x-www-form-urlencoded"
            return request["method"], path, headers, urlencode(body, doseq=True).encode()
        if form:
            headers["content-type"] = form
            return request["method"], path, headers, str(body).encode()
        headers["content-type"] = "application/json"
        return request["method"], path, headers, json.dumps(body).encode()

    def heard(
        self,
        request: ServiceRequest,
        status: int,
        headers: Mapping[str, str],
        body: bytes,
        number: int | None = None,
    ) -> Any:
        """The content of an answer.  number: of the request among the first ones, None for any other."""
        try:
            answer = json.loads(body) if body else None
        except ValueError:
            answer = body.decode("utf-8", "replace")
        if 300 <= status < 400:
            answer = {"location": headers.get("location", "")}
        if number is not None and "made" in request:
            self._said[number] = {"headers": headers, "body": answer}
        elif number is not None:
            asked = {name: self._filled(request.get(name)) for name in ("path", "body")}
            self._answers[number] = {**request, **asked}, answer
            own = self._headers.setdefault(request.get("user", 0), {})
            if "set-cookie" in headers:
                own["cookie"] = "; ".join(
                    one.partition(";")[0].strip() for one in headers["set-cookie"].split("\n")
                )
            token = _token(answer) if request.get("login") else ""
            if token:
                own["authorization"] = f"Bearer {token}"
        return answer

    def _repeated(self, request: ServiceRequest) -> ServiceRequest:
        """With what this service has made up in the place of what the recorded one had."""
        made: Any = json.loads(json.dumps(request))
        for (*path, last, nth), source in request["made"]:
            word = word_at(self._said, source)
            if word is None:
                continue  # the service answers otherwise here, and then the recorded word is as good as any
            owner = made
            for step in path:
                owner = owner[step]
            old = owner[last]
            if isinstance(old, str):
                places = [match.span() for match in re.finditer(WORD, old)]
                begin, end = places[nth]
                owner[last] = f"{old[:begin]}{word}{old[end:]}"
            else:
                owner[last] = int(word) if word.isdecimal() else word
        return dict(made)

    def _filled(self, value: Any) -> Any:
        if isinstance(value, dict):
            return {name: self._filled(one) for name, one in value.items()}
        if isinstance(value, list):
            return [self._filled(one) for one in value]
        if not isinstance(value, str) or "$" not in value:
            return value
        whole = re.fullmatch(_REFERENCE, value)
        if whole:
            return self._found(int(whole[1]), whole[2])
        value = re.sub(_ANY, lambda match: str(self._first(match[1], match[2])), value)
        return re.sub(_REFERENCE, lambda match: str(self._found(int(match[1]), match[2])), value)

    def _first(self, name: str, other: str) -> Any:
        """The first field of exactly that name in an answer, else in what was asked."""
        for part in (1, 0):
            for number in sorted(self._answers):
                said = self._answers[number][part]
                found = _looked_up(said if part else said.get("body"), name, True)
                if found is not None:
                    return found
        return other

    def _found(self, number: int, name: str) -> Any:
        """What an answer has by that name, else what the list behind it has, else what was asked; else 1."""
        asked, answer = self._answers.get(number, ({}, None))
        after, behind = self._answers.get(number + 1, ({}, None))
        listed = None
        if after.get("method") == "GET" and after["path"].rstrip("/") == asked["path"].rstrip("/"):
            listed = _row(behind, asked["body"])
        template = asked.get("operation", "").partition(" ")[2]
        given = path_values(template, asked.get("path", ""))
        if not isinstance(answer, dict | list):  # `true`, or a number that is no such name
            said = _looked_up(asked.get("body"), name, True) or given.get(name)
            if said is not None:
                return said
        if (isinstance(answer, int) and not isinstance(answer, bool)) or (
            isinstance(answer, str) and listed is None and _ID.fullmatch(answer)
        ):
            return answer
        places = [answer, listed, asked.get("body"), given]
        for exact in (True, False):
            for place in places:
                found = _looked_up(place, name, exact)
                if found is not None:
                    return found
        return 1


_ID = re.compile(r"(?=.*\d)[\w-]{1,40}")  # a whole answer that is one
_REFERENCE = r"\$(\d+)\.(\w+)"
_ANY = r"\$\.(\w+)=([^/?&]*)"
BOUNDARY = "part-of-a-form"


def path_values(template: str, path: str) -> dict[str, str]:
    """What a path has in the places of the parameters of its template."""
    pairs = zip(template.split("/"), path.partition("?")[0].split("/"), strict=False)
    return {one[1:].partition(":")[0].rstrip("}"): said for one, said in pairs if one[:1] == "{"}


def _parts(body: Mapping[str, Any], files: Sequence[str]) -> bytes:
    lines = []
    for name, value in body.items():
        part = f'content-disposition: form-data; name="{name}"'
        if name in files:
            part += f'; filename="{name}.txt"\r\ncontent-type: text/plain'
        said = value[0] if name in files and isinstance(value, list) else value
        lines += [f"--{BOUNDARY}", part, "", str(said)]
    return "\r\n".join([*lines, f"--{BOUNDARY}--", ""]).encode()


def _token(answer: Any) -> str:
    """What an answer to a login has to be sent with later requests."""
    if isinstance(answer, str):
        return answer if re.fullmatch(r"[\w.~+/=-]{16,}", answer) else ""
    for name, value in answer.items() if isinstance(answer, dict) else ():
        if (
            isinstance(value, str)
            and "token" in name.lower()
            and "type" not in name
            and "refresh" not in name
        ):
            return value
        if isinstance(value, dict) and _token(value):
            return _token(value)
    return ""


def _row(listed: Any, asked: Any) -> Any:
    """The row of a list that is most like what was asked for, the last one of those."""
    while isinstance(listed, dict):
        listed = next((one for one in listed.values() if isinstance(one, list)), None)
    rows = [one for one in listed or () if isinstance(one, dict)]
    like = asked if isinstance(asked, dict) else {}
    return max(
        reversed(rows),
        key=lambda row: sum(row.get(name) == value for name, value in like.items()),
        default=None,
    )


def _rank(name: str, wanted: str) -> int:
    """How likely a field is what a parameter of another name means; 9 for not at all."""
    word = re.sub(NAMED, "", wanted).lower()
    tests = (
        name in ("id", "_id", "uuid", "pk"),
        re.search(r"_id$|I[dD]$", name) is not None and word[:4] in name.lower(),
        re.search(r"_id$|I[dD]$", name) is not None,
        name in wanted or wanted in name,
        NAMED.search(name) is not None or name.endswith(("code", "number")),
        name in ("name", "username", "title"),
    )
    return next((at for at, one in enumerate(tests) if one), 9)


def _looked_up(answer: Any, name: str, exact: bool) -> Any:
    """The value of a field by that name; or, where it may be another, of the one most like it."""
    for _ in range(3):
        if isinstance(answer, list):
            answer = answer[-1] if answer else None
        if not isinstance(answer, dict):
            return None
        plain = {
            key: one for key, one in answer.items() if isinstance(one, int | str) and one != ""
        }
        if name in plain:
            return plain[name]
        if not exact:
            alike = sorted(
                (_rank(key, name), at, key) for at, key in enumerate(plain) if _rank(key, name) < 9
            )
            if alike:
                return plain[alike[0][2]]
            links = [
                one
                for one in plain.values()
                if isinstance(one, str) and re.match(r"(https?://[^/]+)?/\S+$", one)
            ]
            if links:
                return links[0].rstrip("/").rsplit("/", 1)[-1]
        answer = next((one for one in answer.values() if isinstance(one, dict | list)), None)
    return None
