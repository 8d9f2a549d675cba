"""Read a service's routes from an OpenAPI document, with their statuses and example bodies.

A service model allows any value where a schema allows several, so one small example per schema is
enough, and a recursive type is cut off where it recurs. Errors in the document and references to other
files become notes, and the rest is still read.
"""

from __future__ import annotations

import json
import re
from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any
from urllib.parse import unquote

from demi.core.errors import TraceError
from demi.core.text_files import read_text
from demi.core.yaml_files import read_yaml

METHODS = ("get", "post", "put", "delete", "patch", "head", "options")
LEVELS_MAX = 6  # of tables and references inside an example; deeper ones say little
VALUES_MAX = 200  # in an example: types that name many others would make it grow without end
_SIGN = re.compile(r'"(openapi|swagger)"\s*:')
_STATUS = re.compile(r"([1-5])(\d\d|XX)")
_JOINED = ("allOf", "oneOf", "anyOf")
_EXAMPLES = {"integer": 1, "number": 1.0, "boolean": True, "string": "text"}


@dataclass(frozen=True, slots=True)
class Api:
    """The routes of a service according to its OpenAPI document.

    Attributes:
        routes: For each route, such as `POST /pay/*`, an example body (or None) by status.
        notes: What was left out, with its location.
    """

    routes: dict[str, dict[int, Any]] = field(default_factory=dict)
    notes: list[str] = field(default_factory=list)


def read_openapi(path: Path, text: str) -> Api | None:
    """Read an OpenAPI document; return None if the file is some other JSON.

    Raises TraceError if it cannot be read or has no routes.
    """
    content = _content(path, text)
    if content is None:
        return None
    api = _Document(content, path).read()
    if not api.routes:
        raise TraceError(
            "the OpenAPI document describes no response for any route",
            where="; ".join(api.notes) or str(path),
        )
    return api


def _content(path: Path, text: str) -> Mapping[str, Any] | None:
    """Parse a file as an OpenAPI 3 document; return None if it is some other JSON."""
    if is_yaml(path):
        content = _yaml(path, text)
    elif _SIGN.search(text):
        content = _json(path, text)
        if not isinstance(content, dict) or not {"openapi", "swagger"} & content.keys():
            return None
    else:
        return None
    if not isinstance(content, dict) or not isinstance(content.get("paths"), dict):
        said = "it has no 'paths'" if isinstance(content, dict) else "it is no table"
        raise TraceError(
            f"not an OpenAPI document: {said}", where=str(path), remedy="give an OpenAPI 3 document"
        )
    if "swagger" in content:
        raise TraceError(
            f"this is Swagger {content['swagger']}",
            where=str(path),
            remedy="convert it to OpenAPI 3, for example with https://editor.swagger.io",
        )
    return content


def read_document(path: Path) -> Any:
    """Read a JSON or YAML file. Raises TraceError with the line of a syntax error."""
    return parse_document(path, read_text(path))


def parse_document(path: Path, text: str) -> Any:
    """Parse a JSON or YAML file. Raises TraceError with the line of a syntax error."""
    return _yaml(path, text) if is_yaml(path) else _json(path, text)


def is_yaml(path: Path) -> bool:
    """Return whether a file's name has a YAML extension."""
    return path.suffix.lower() in (".yaml", ".yml")


def _json(path: Path, text: str) -> Any:
    """Parse JSON; raise TraceError with the line of a syntax error."""
    try:
        return json.loads(text)
    except json.JSONDecodeError as error:
        where = f"{path}:{error.lineno}"
        raise TraceError(f"the document is not valid JSON: {error.msg}", where=where) from None
    except RecursionError:
        raise TraceError("the document is nested too deeply", where=str(path)) from None


def _yaml(path: Path, text: str) -> Any:
    """Parse YAML into plain JSON values; raise TraceError if that is impossible."""
    content, _ = read_yaml(text, str(path), remedy="or give the document as JSON")
    try:
        return json.loads(json.dumps(content, default=str))  # 200 as a key
    except (TypeError, ValueError, RecursionError) as error:
        raise TraceError(
            f"this YAML cannot be represented as JSON: {error}", where=str(path)
        ) from None


class _Document:
    """Extracts the routes and example responses from one OpenAPI document."""

    def __init__(self, content: Mapping[str, Any], path: Path) -> None:
        self._content = content
        self._path = path
        self._api = Api()
        self._values = 0  # in the example that is being made

    def read(self) -> Api:
        """Return the document's routes, with notes on what is wrong with it."""
        base = re.sub(r"\{[^{}/]*\}", "*", base_of(self._content))
        for path, item in self._content["paths"].items():
            if path.startswith("x-"):
                continue
            if not re.fullmatch(r"/\S*", path):
                self._note(f"paths.{path}", "is no path")
                continue
            name = re.sub(r"\{[^{}/]*\}", "*", base + path)
            for method, operation in self._table(item, f"paths.{path}").items():
                if method in METHODS:
                    place = f"paths.{path}.{method}"
                    statuses = self._statuses(self._table(operation, place), f"{place}.responses")
                    if statuses:
                        self._api.routes[f"{method.upper()} {name}"] = statuses
        return self._api

    def _statuses(self, operation: Mapping[str, Any], place: str) -> dict[int, object]:
        """Return an example body for each response status of an operation."""
        responses = self._table(operation.get("responses"), place)
        found: dict[int, Any] = {}
        for word, response in responses.items():
            match = _STATUS.fullmatch(word.upper())
            if word.startswith("x-"):
                continue
            if match is None and word != "default":
                self._note(f"{place}.{word}", "is no status")
                continue
            if match is not None:
                status = int(match[1] + match[2].replace("X", "0"))
            else:
                status = 500 if len(responses) > 1 else 200  # `default` is for what is not named
            found.setdefault(status, self._body(response, f"{place}.{word}"))
        return found

    def _body(self, response: Any, place: str) -> Any:
        """Return an example of a response's JSON body, or None if it has none."""
        content = self._table(response, place).get("content")
        kinds = content if isinstance(content, dict) else {}
        kind = next((media for name, media in kinds.items() if "json" in name), None)
        if not isinstance(kind, dict):
            return None
        if "example" in kind:
            return kind["example"]
        named = kind.get("examples")
        for example in named.values() if isinstance(named, dict) else ():
            return self._table(example, f"{place}.examples").get("value")
        self._values = 0
        return self._example(kind.get("schema"), f"{place}.schema", ())

    def _example(self, schema: Any, place: str, above: tuple[str, ...]) -> Any:
        """Return a small value that satisfies a schema; `above` holds the `$ref`s followed so far."""
        reference = str(schema.get("$ref", "")) if isinstance(schema, dict) else ""
        self._values += 1
        if (
            self._values > VALUES_MAX
            or len(above) > LEVELS_MAX
            or (reference and reference in above)
        ):
            return None
        above = (*above, reference)
        schema = self._table({} if schema in (None, True) else schema, place)
        for key in ("example", "default", "const"):
            if key in schema:
                return schema[key]
        for key in ("examples", "enum"):
            if isinstance(schema.get(key), list) and schema[key]:
                return schema[key][0]
        for key in _JOINED:
            parts = schema.get(key)
            if isinstance(parts, list) and parts:
                made = [self._example(part, f"{place}.{key}", above) for part in parts]
                if key == "allOf" and all(isinstance(example, dict) for example in made):
                    return {name: value for example in made for name, value in example.items()}
                return made[0]
        kind = schema.get("type")
        if isinstance(kind, list):
            kind = next((type_name for type_name in kind if type_name != "null"), None)
        if kind == "array":
            return [self._example(schema.get("items"), f"{place}.items", above)]
        fields = schema.get("properties")
        if kind == "object" or fields:
            fields = self._table(fields or {}, f"{place}.properties")
            return {
                name: self._example(field_schema, f"{place}.{name}", above)
                for name, field_schema in fields.items()
            }
        return _EXAMPLES.get(str(kind))

    def _table(self, value: Any, place: str) -> Mapping[str, Any]:
        """Return an object, following `$ref`s; for anything else, add a note and return an empty one."""
        passed: list[str] = []
        while isinstance(value, dict) and "$ref" in value:
            reference = str(value["$ref"])
            value = None if reference in passed else at_reference(self._content, reference)
            passed.append(reference)
        if isinstance(value, dict):
            return value
        self._note(
            place,
            f"{passed[-1]} does not refer to an object in this file" if passed else "is no table",
        )
        return {}

    def _note(self, place: str, what: str) -> None:
        """Add a note about a place in the document, unless it is already there."""
        text = f"{self._path}, {place}: {what}"
        if text not in self._api.notes:
            self._api.notes.append(text)


def base_of(document: Mapping[str, Any], usual: bool = False) -> str:
    """Return the path prefix of the document's first server, such as `/v1` or `/{version}`.

    With `usual`, variables are replaced by their defaults.
    """
    servers = document.get("servers")
    first = servers[0] if isinstance(servers, list) and servers else None
    if not isinstance(first, dict):
        return ""
    variables = first.get("variables")

    def whole(found: re.Match[str]) -> str:
        """Return a server variable's default if it must be substituted, and otherwise its placeholder."""
        known = variables.get(found[1]) if isinstance(variables, dict) else None
        default = str(known.get("default", "")) if isinstance(known, dict) else ""
        return default if "/" in default or (usual and default) else found[0]

    url = re.sub(r"\{([^{}/]*)\}", whole, str(first.get("url", "")))
    path = re.sub(r"^([^/?#]*:)?//[^/?#]*|^\{[^/]*", "", url).partition("?")[0].partition("#")[0]
    return path.strip("/") and f"/{path.strip('/')}"


def at_reference(document: Mapping[str, Any], reference: str) -> Any:
    """Return what a `$ref` points to in this document; None if it is missing or in another file."""
    return at_pointer(document, unquote(reference[1:])) if reference.startswith("#/") else None


def pointer_steps(pointer: str) -> list[str]:
    """Split a JSON pointer such as `/data/0/id` into keys and indexes."""
    return [step.replace("~1", "/").replace("~0", "~") for step in pointer.split("/")[1:]]


def at_pointer(value: Any, pointer: str) -> Any:
    """Return what a JSON pointer names in a value, or None."""
    for step in pointer_steps(pointer):
        if isinstance(value, list) and step.isdecimal() and int(step) < len(value):
            value = value[int(step)]
        else:
            value = value.get(step) if isinstance(value, Mapping) else None
    return value


def resolve(document: Mapping[str, Any], value: Any) -> Mapping[str, Any]:
    """Follow `$ref`s to an object, keeping the keywords beside them. Anything else gives an empty one."""
    followed: list[str] = []
    while isinstance(value, Mapping) and isinstance(reference := value.get("$ref"), str):
        target = None if reference in followed else at_reference(document, reference)
        followed.append(reference)
        siblings = {key: entry for key, entry in value.items() if key != "$ref"}
        value = {**target, **siblings} if isinstance(target, Mapping) else siblings
    return value if isinstance(value, Mapping) else {}
