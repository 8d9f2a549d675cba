"""Find the OpenAPI document of an application that runs as processes."""

from __future__ import annotations

import json
from collections.abc import Mapping
from typing import Any

from demi.importers.openapi import base_of
from demi.webapp.multiprocess.backend import ProcessBackend
from demi.webapp.multiprocess.deployment import ROUTES, Deployment

DOCUMENTS = (
    "/openapi.json", "/api/openapi.json", "/swagger.json", "/v3/api-docs", "/api-docs", "/swagger/doc.json",
    "/api-docs.json", "/docs/json", "/api/schema/?format=json", "/api/v1/openapi.json", "/api-json",
)  # fmt: skip
"""Where frameworks offer their OpenAPI document."""


def find_document(backend: ProcessBackend, deployment: Deployment) -> Any:
    """Return the document that the user gave, that the application serves, or that its routes imply.

    The document's base path is dropped if the paths work only without it. None means that there is no
    document.
    """
    found = deployment.document or _served_document(backend)
    if not found and deployment.place:
        found = _document_from_routes(backend, deployment)
    if isinstance(found, Mapping) and (base := base_of(found, usual=True)):
        plain = next((path for path in found.get("paths") or () if "{" not in path), None)
        if plain and backend.get(base + plain).status == 404 != backend.get(plain).status:
            return {**found, "servers": ()}
    return found


def _served_document(backend: ProcessBackend) -> Any:
    for path in DOCUMENTS:
        response = backend.get(path)
        if response.status == 200 and isinstance(response.body, dict) and "paths" in response.body:
            return response.body
    return None


def _document_from_routes(backend: ProcessBackend, deployment: Deployment) -> Any:
    lines = backend.run_command(ROUTES, deployment.routes()) or ()
    found = [line for line in lines if line.startswith('{"paths"')]
    return json.loads(found[-1]) if found else None
