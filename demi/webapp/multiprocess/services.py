"""Join the API documents of several web services, so that their operations race each other."""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

from demi.history.serial import HttpResult
from demi.importers.api_check import METHODS
from demi.importers.api_document import normalize_document
from demi.importers.openapi import base_of, resolve
from demi.webapp.multiprocess.backend import NoAnswerError, ProcessBackend
from demi.webapp.routes import LEFT_OUT, SERVICE
from demi.webapp.served_document import complete_document

_PARTS = "x-services"
"""In a joined document: the documents of the further services, to which their references point."""


@dataclass(frozen=True, slots=True)
class _Service:
    """One service of a running deployment."""

    backend: ProcessBackend
    name: str

    def get(self, path: str) -> HttpResult:
        """Send one GET request to this service."""
        return self.backend.get(path, self.name)


def join_services(
    document: Mapping[str, object], backend: ProcessBackend, skip: str
) -> tuple[Mapping[str, object], dict[str, str]]:
    """Add the operations of a deployment's further services to the document of its first one.

    Also return why each service or operation that could not be added gets no requests. Those that the
    pattern `skip` matches are left out on purpose, so they are not among them.
    """
    if not backend.deployment.other_services:
        return document, {}
    joined: dict[str, Any] = normalize_document(document)
    base = base_of(joined, usual=True)
    paths = {base + path: dict(resolve(joined, item)) for path, item in joined["paths"].items()}
    joined |= {"paths": paths, "servers": [], _PARTS: {}}
    left_out: dict[str, str] = {}
    for name in backend.deployment.other_services:
        try:
            own = (
                None
                if _is_skipped(name, skip)
                else complete_document(None, _Service(backend, name))
            )
        except NoAnswerError as error:
            left_out[name] = error.what
            continue
        if own is None:
            left_out[name] = "it has no OpenAPI document at the usual places"
        else:
            left_out |= _add_service(joined, name, own)
    skipped = {name: "--skip" for name in left_out if _is_skipped(name, skip)}
    joined[LEFT_OUT] = {**joined.get(LEFT_OUT, {}), **left_out, **skipped}
    return joined, {name: why for name, why in left_out.items() if name not in skipped}


def _is_skipped(name: str, skip: str) -> bool:
    """Return whether `--skip` matches the name of a service or an operation."""
    try:
        return bool(skip) and re.search(skip, name) is not None
    except re.error:
        return False  # The catalog reports the pattern.


def _add_service(joined: dict[str, Any], name: str, document: Mapping[str, Any]) -> dict[str, str]:
    """Add the operations of one service, and return the writing ones whose method and path are taken."""
    own = joined[_PARTS][name] = _with_prefixed_references(document, f"#/{_PARTS}/{name}/")
    schemes = joined.setdefault("components", {}).setdefault("securitySchemes", {})
    schemes |= {**own.get("components", {}).get("securitySchemes", {}), **schemes}
    taken = {}
    for path, content in own["paths"].items():
        item = resolve(joined, content)
        known = joined["paths"].setdefault(path, {})
        for method in (method for method in METHODS if method in item):
            spec = resolve(joined, item[method])
            if method not in known:
                parameters = [*item.get("parameters", ()), *spec.get("parameters", ())]
                inherited = {"security": own.get("security", [])}
                known[method] = {**inherited, **spec, "parameters": parameters, SERVICE: name}
            elif method != "get":
                taken[f"{name}: {method.upper()} {path}"] = "another service has the same path"
    return taken


def _with_prefixed_references(value: Any, prefix: str) -> Any:
    """Return a part of a document in which every local `$ref` begins with `prefix`."""
    if isinstance(value, list | tuple):
        return [_with_prefixed_references(item, prefix) for item in value]
    if not isinstance(value, Mapping):
        return value
    copy = {key: _with_prefixed_references(item, prefix) for key, item in value.items()}
    if isinstance(reference := copy.get("$ref"), str) and reference.startswith("#/"):
        copy["$ref"] = prefix + reference[2:]
    return copy
