"""Convert a checked Swagger 2.0 document to OpenAPI 3, as far as request generation reads it.

`definitions` stays where it is, so references need no change.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from demi.importers.api_check import METHODS
from demi.importers.openapi import resolve

_Object = Mapping[str, Any]
_NOT_OF_SCHEMA = ("name", "in", "required", "description", "collectionFormat", "allowEmptyValue")
_STYLES = {"ssv": "spaceDelimited", "tsv": "tabDelimited", "pipes": "pipeDelimited"}
_FLOWS = {"application": "clientCredentials", "accessCode": "authorizationCode"}
URLENCODED = "application/x-www-form-urlencoded"
MULTIPART = "multipart/form-data"


def convert_swagger(document: _Object) -> dict[str, object]:
    """Return the OpenAPI 3 form of a Swagger 2.0 document."""
    paths = {}
    for path, given in document["paths"].items():
        item = resolve(document, given)
        paths[path] = {
            method: _operation(document, item, resolve(document, item[method]))
            for method in METHODS
            if method in item
        }
    definitions = resolve(document, document.get("securityDefinitions"))
    schemes = {name: _scheme(resolve(document, entry)) for name, entry in definitions.items()}
    return {
        **{key: value for key, value in document.items() if key != "swagger"},
        "openapi": "3.1.0",
        "servers": [{"url": document.get("basePath", "")}],
        "paths": paths,
        "components": {**resolve(document, document.get("components")), "securitySchemes": schemes},
    }


def _operation(document: _Object, item: _Object, operation: _Object) -> dict[str, Any]:
    """Convert a Swagger 2.0 operation, turning body and form parameters into a request body."""
    converted = {**operation, "parameters": []}
    consumes = operation.get("consumes") or document.get("consumes") or ["application/json"]
    fields = {}
    required = []
    for given in (*item.get("parameters", ()), *operation.get("parameters", ())):
        parameter = resolve(document, given)
        name = parameter.get("name", "")
        location = parameter.get("in")
        schema = {key: value for key, value in parameter.items() if key not in _NOT_OF_SCHEMA}
        if "type" not in schema:  # only then have its keywords been checked
            schema = parameter.get("schema", {})
        if location == "body":
            media = {"schema": parameter.get("schema", {})}
            converted["requestBody"] = {"content": dict.fromkeys(consumes, media)}
        elif location == "formData":
            fields[name] = schema
            required += [name] if parameter.get("required") else []
        else:
            style = str(parameter.get("collectionFormat", "csv"))
            serialization = {"style": _STYLES.get(style, "form"), "explode": style == "multi"}
            converted["parameters"].append({**parameter, "schema": schema, **serialization})
    if fields:
        has_file = any(
            resolve(document, entry).get("format") == "binary" for entry in fields.values()
        )
        is_multipart = has_file or (MULTIPART in consumes and URLENCODED not in consumes)
        media = {"schema": {"type": "object", "properties": fields, "required": required}}
        converted["requestBody"] = {"content": {MULTIPART if is_multipart else URLENCODED: media}}
    if "responses" in operation:
        converted["responses"] = {
            status: {"content": {"application/json": resolve(document, response)}}
            for status, response in operation["responses"].items()
        }
    return converted


def _scheme(definition: _Object) -> _Object:
    """Convert a Swagger 2.0 security definition to an OpenAPI 3 security scheme."""
    if definition.get("type") == "basic":
        return {"type": "http", "scheme": "basic"}
    if definition.get("type") == "oauth2":
        flow = str(definition.get("flow"))
        return {"type": "oauth2", "flows": {_FLOWS.get(flow, flow): definition}}
    return definition
