"""Fetch the OpenAPI document that a running application serves, and combine it with inferred routes."""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Any, Protocol

from demi.history.serial import HttpResult
from demi.importers.api_document import normalize_document
from demi.importers.openapi import base_of
from demi.webapp.requests.producers import path_shape

USUAL_PATHS = (
    "/openapi.json",
    "/api/openapi.json",
    "/swagger.json",
    "/v3/api-docs",
    "/api-docs",
    "/swagger/doc.json",
    "/api-docs.json",
    "/docs/json",
    "/documentation/json",
    "/api/schema/?format=json",
    "/api/v1/openapi.json",
    "/api-json",
    "/swagger",
    "/swagger.v1.json",
    "/",
)
"""Where frameworks offer their document."""
_DOCUMENT_ROUTE = re.compile(r"/(openapi|swagger|apispec\w*|api-docs|schema|__api__)(\.json)?/?$")


class Reachable(Protocol):
    """A running service."""

    def get(self, path: str) -> HttpResult:
        """Send one GET request."""


def complete_document(
    inferred: Mapping[str, Any] | None, backend: Reachable
) -> Mapping[str, object] | None:
    """Return the API document of an application's routes, improved by one that the application serves.

    Without readable routes, the usual paths are tried. None means that there is no document at all.
    """
    routes = inferred["paths"] if inferred else {}
    candidates = [
        path
        for path, item in routes.items()
        if _DOCUMENT_ROUTE.search(path) and "{" not in path and "get" in item
    ]
    for path in candidates if routes else USUAL_PATHS:
        response = backend.get(path)
        if response.status == 200 and isinstance(response.body, dict) and "paths" in response.body:
            return _merge(
                inferred or {}, without_wrong_base(normalize_document(response.body), backend)
            )
    return inferred if routes else None


def without_wrong_base(document: Mapping[str, Any], backend: Reachable) -> Mapping[str, object]:
    """Drop an API document's base path if it belongs to a proxy, so that the paths work only without it."""
    base = base_of(document, usual=True)
    plain = next((path for path in document["paths"] if "{" not in path), None)
    if base and plain and backend.get(base + plain).status == 404 != backend.get(plain).status:
        return {**document, "servers": ()}
    return document


def _merge(inferred: Mapping[str, Any], served: Mapping[str, Any]) -> Mapping[str, object]:
    """Return the served OpenAPI document, extended by the inferred operations that it lacks."""
    base = base_of(served, usual=True)
    paths = {base + path: dict(item) for path, item in served["paths"].items()}
    documented = {(path_shape(path), method) for path, item in paths.items() for method in item}
    for path, item in inferred.get("paths", {}).items():
        missing = {
            method: entry
            for method, entry in item.items()
            if (path_shape(path), method) not in documented
        }
        if missing:
            paths[path] = {**paths.get(path, {}), **missing}
    return {**inferred, **served, "paths": paths, "servers": ()}
