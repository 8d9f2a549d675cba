"""What an OpenAPI document says of a service: its routes, the statuses of each, and an example of each body.

A model of a service allows any value where a schema allows several, so of a schema only one
small value is needed, and a type that contains itself ends where it comes again.

What is wrong in a document, or lies in another file, is a note with its place; the rest is read.  Not here:
whether a value fits a schema, requests, and documents of Swagger 2.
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
    """routes: `POST /pay/*` -> status -> an example of its body, None without one.

    notes: what is left out, with its place.
    """

    routes: dict[str, dict[int, Any]] = field(default_factory=dict)
    notes: list[str] = field(default_factory=list)


def read_openapi(path: Path, text: str) -> Api | None:
    """The document in a file; None for JSON that is something else.

    Raises TraceError for one that cannot be read, with its line, and for one without routes.
    """
    content = _content(path, text)
    if content is None:
        return None
    api = _Document(content, path).read()
    if not api.routes:
        raise TraceError("no route in it has an answer", where="; ".join(api.notes) or str(path))
    return api


def _content(path: Path, text: str) -> Mapping[str, Any] | None:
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
            f"this is Swagger {content['swagger']}", where=str(path),
            remedy="convert it to OpenAPI 3, as https://editor.swagger.io does",
        )  # fmt: skip
    return content


def read_document(path: Path) -> Any:
    """Read a JSON or YAML file. Raises TraceError with the line of a syntax error."""
    return parse_document(path, read_text(path))


def parse_document(path: Path, text: str) -> Any:
    """Parse a JSON or YAML file. Raises TraceError with the line of a syntax error."""
    return _yaml(path, text) if is_yaml(path) else _json(path, text)


def is_yaml(path: Path) -> bool:
    """Is the file named like a YAML file?"""
    return path.suffix.lower() in (".yaml", ".yml")


def _json(path: Path, text: str) -> Any:
    try:
        return json.loads(text)
    except json.JSONDecodeError as error:
        where = f"{path}:{error.lineno}"
        raise TraceError(f"this is no JSON: {error.msg}", where=where) from None
    except RecursionError:
        raise TraceError("nested too deeply", where=str(path)) from None


def _yaml(path: Path, text: str) -> Any:
    content, _ = read_yaml(text, str(path), remedy="or give the document as JSON")
    try:
        return json.loads(json.dumps(content, default=str))  # 200 as a key
    except (TypeError, ValueError, RecursionError) as error:
        raise TraceError(f"this YAML has no form in JSON: {error}", where=str(path)) from None


class _Document:
    def __init__(self, content: Mapping[str, Any], path: Path) -> None:
        self._content, self._path = content, path
        self._api = Api()
        self._values = 0  # in the example that is being made

    def read(self) -> Api:
        """Its routes, and what is wrong."""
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

    def _statuses(self, operation: Mapping[str, Any], place: str) -> dict[int, Any]:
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
        """An example of a response's body; None where there is none."""
        content = self._table(response, place).get("content")
        kinds = content if isinstance(content, dict) else {}
        kind = next((one for name, one in kinds.items() if "json" in name), None)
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
        """A small value that a schema allows.  above: references on the way here, "" for tables."""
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
                made = [self._example(one, f"{place}.{key}", above) for one in parts]
                if key == "allOf" and all(isinstance(one, dict) for one in made):
                    return {name: value for one in made for name, value in one.items()}
                return made[0]
        kind = schema.get("type")
        if isinstance(kind, list):
            kind = next((one for one in kind if one != "null"), None)
        if kind == "array":
            return [self._example(schema.get("items"), f"{place}.items", above)]
        fields = schema.get("properties")
        if kind == "object" or fields:
            fields = self._table(fields or {}, f"{place}.properties")
            return {
                name: self._example(one, f"{place}.{name}", above) for name, one in fields.items()
            }
        return _EXAMPLES.get(str(kind))

    def _table(self, value: Any, place: str) -> Mapping[str, Any]:
        """A table, or the one that its `$ref` names; an empty one and a note for anything else."""
        passed: list[str] = []
        while isinstance(value, dict) and "$ref" in value:
            reference = str(value["$ref"])
            value = None if reference in passed else at_reference(self._content, reference)
            passed.append(reference)
        if isinstance(value, dict):
            return value
        self._note(place, f"{passed[-1]} names no table in this file" if passed else "is no table")
        return {}

    def _note(self, place: str, what: str) -> None:
        text = f"{self._path}, {place}: {what}"
        if text not in self._api.notes:
            self._api.notes.append(text)


def base_of(document: Mapping[str, Any], usual: bool = False) -> str:
    """What comes before each path, as `/v1` or `/{version}`: the path of the first server.

    usual: variables are what they are by default.
    """
    servers = document.get("servers")
    first = servers[0] if isinstance(servers, list) and servers else None
    if not isinstance(first, dict):
        return ""
    variables = first.get("variables")

    def whole(found: re.Match[str]) -> str:
        """One that holds more than a word of a path is no part of one."""
        known = variables.get(found[1]) if isinstance(variables, dict) else None
        default = str(known.get("default", "")) if isinstance(known, dict) else ""
        return default if "/" in default or (usual and default) else found[0]

    url = re.sub(r"\{([^{}/]*)\}", whole, str(first.get("url", "")))
    path = re.sub(r"^([^/?#]*:)?//[^/?#]*|^\{[^/]*", "", url).partition("?")[0].partition("#")[0]
    return path.strip("/") and f"/{path.strip('/')}"


def at_reference(document: Mapping[str, Any], reference: str) -> Any:
    """What a `$ref` names in this document; None for nothing, or for another file."""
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
