"""Tell apart the operations that share one URL: GraphQL fields, JSON-RPC methods and actions of forms."""

from __future__ import annotations

import json
import re
from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from demi.webapp.scenes.bodies import fields_of
from demi.webapp.scenes.messages import FIRST_ERROR_STATUS, Request

GRAPHQL = "GraphQL"
JSON_RPC = "JSON-RPC"
REFUSED_STATUS = 422
"""Stands for a refusal that the protocol reports inside a response with status 200."""
NAME_LENGTH_MAX = 80
_ACTION_FIELDS = ("action", "_action", "form_action", "_method", "intent", "op", "cmd")
_ACTION = re.compile(r"[A-Za-z][A-Za-z_.:-]{0,39}")
_TOKEN = re.compile(
    r'#[^\n]*|"""(?:\\"""|(?!""").)*"""|"(?:[^"\\\n]|\\.)*"|\.\.\.|\w+|[^\s,]', re.DOTALL
)
_CLOSERS = {"{": "}", "(": ")", "[": "]"}
_DEFINITIONS = ("query", "mutation", "subscription", "fragment")
_EXCEPTION = re.compile(
    r"internal|unexpected error|-32603|integrity|operational|deadlock|is locked|constraint|duplicate key"
    r"|does ?not ?exist|NoneType|MultipleObjects|(Key|Type|Attribute|Index|Database)Error",
    re.IGNORECASE,
)
_Tree = list["str | tuple[str, _Tree]"]
"""The tokens of a document, with each pair of brackets as its opening bracket and its content."""


class MalformedDocumentError(ValueError):
    """A GraphQL document cannot be read. The message says what is wrong with it."""


def find_procedure(request: Request) -> tuple[str, str]:
    """Return the protocol of a request and the name of what it calls, or "" for what it lacks.

    Raises MalformedDocumentError.
    """
    calls = _calls_in(request)
    if calls and all("jsonrpc" in call and "method" in call for call in calls):
        return JSON_RPC, _join([str(call["method"]) for call in calls])
    if calls and all(isinstance(call.get("query"), str) for call in calls):
        # A search form has a field `query` too.
        is_meant = re.search("graphql|gql", request.path, re.IGNORECASE) or any(
            re.match(r"\s*mutation\b.*\{", call["query"], re.DOTALL) for call in calls
        )
        try:
            return GRAPHQL, _join([name for call in calls for name in _root_fields(call)])
        except MalformedDocumentError:
            if is_meant:
                raise
    for call in calls[:1]:
        actions = (call[name] for name in _ACTION_FIELDS if isinstance(call.get(name), str))
        return "", next(filter(_ACTION.fullmatch, actions), "")
    return "", ""


def _join(names: Sequence[str]) -> str:
    """Return one word for the different names of a batch."""
    return re.sub(r"[^\w.+/-]", "_", "+".join(dict.fromkeys(names)))[:NAME_LENGTH_MAX]


def _calls_in(request: Request) -> list[Mapping[str, Any]]:
    """Return the fields of each call that a request carries. A batch has several."""
    if "application/graphql" in request.header("content-type"):
        return [{"query": request.body.decode("utf-8", "replace")}]
    fields: Any = fields_of(request)
    if isinstance(fields, dict) and isinstance(fields.get("operations"), str):  # It uploads files.
        try:
            fields = json.loads(fields["operations"])
        except ValueError, RecursionError:
            return []
    calls = fields if isinstance(fields, list) else [fields]
    return calls if all(isinstance(call, dict) for call in calls) else []


def _root_fields(call: Mapping[str, Any]) -> list[str]:
    """Return the outermost fields of the operation that a GraphQL call selects, without their aliases."""
    operations: dict[str, _Tree] = {}
    fragments: dict[str, _Tree] = {}
    head: list[str] = []
    for node in _parse(call["query"]):
        if isinstance(node, str):
            head.append(node)
        elif node[0] == "{":
            kind, name = [*(head or ["query"]), ""][:2]
            if kind not in _DEFINITIONS:
                raise MalformedDocumentError(f"a definition begins with {kind[:40]!r}")
            (fragments if kind == "fragment" else operations)[name], head = node[1], []
    if head or not operations:
        raise MalformedDocumentError("an operation has no fields")
    chosen = operations.get(str(call.get("operationName")), next(iter(operations.values())))
    if names := [*_select(chosen, fragments)]:
        return names
    raise MalformedDocumentError("an operation has no fields")


def _parse(document: str) -> _Tree:
    """Split a document into tokens, and nest them by their brackets."""
    open_trees: list[tuple[str, _Tree]] = [("", [])]
    for token in _TOKEN.findall(document):
        if token in _CLOSERS:
            open_trees.append((token, []))
            open_trees[-2][1].append(open_trees[-1])
        elif token in _CLOSERS.values():
            if _CLOSERS.get(open_trees.pop()[0]) != token:
                raise MalformedDocumentError(f"a {token!r} closes nothing")
        elif token == '"':
            raise MalformedDocumentError("a string does not end")
        elif token[0] != "#":
            open_trees[-1][1].append(token)
    if len(open_trees) > 1:
        raise MalformedDocumentError(f"a {open_trees[-1][0]!r} is not closed")
    return open_trees[0][1]


def _select(selection: _Tree, fragments: dict[str, _Tree]) -> Iterator[str]:
    """Yield the fields of a selection and of its fragments. Each fragment is used up, so a cycle ends."""
    pending = [selection]
    while pending:
        nodes = pending.pop(0)
        is_inline = False
        for before, node, after in zip(["", *nodes], nodes, [*nodes[1:], ""], strict=False):
            if node == "...":
                is_inline = not isinstance(after, str) or after in ("on", "@")
            elif isinstance(node, tuple):
                if is_inline and node[0] == "{":
                    pending.append(node[1])
                    is_inline = False
            elif before == "..." and not is_inline:
                pending.append(fragments.pop(node, []))
            elif node.isidentifier() and not is_inline and before != "@" and after != ":":
                yield from [node] * (node != "__typename")


def status_of(protocol: str, status: int, body: object) -> int:
    """Return the status that a response would have if its protocol reported failures by statuses.

    An error that reads like an exception counts as a server error, and any other as a refusal. A list of
    `errors` or `userErrors` in a mutation's result is the usual way of refusing in GraphQL.
    """
    if not protocol or status != 200:
        return status
    answers = [
        entry for entry in (body if isinstance(body, list) else [body]) if type(entry) is dict
    ]
    errors = [entry.get("errors" if protocol == GRAPHQL else "error") for entry in answers]
    if any(errors):
        return FIRST_ERROR_STATUS if _EXCEPTION.search(json.dumps(errors)) else REFUSED_STATUS
    data = [entry["data"] for entry in answers if isinstance(entry.get("data"), dict)]
    is_refused = any(
        value and name.lower().endswith("errors")
        for results in data
        for result in results.values()
        if isinstance(result, dict)
        for name, value in result.items()
    )
    return REFUSED_STATUS if is_refused else status
