"""Find the OpenAPI document of an application that runs as processes."""

from __future__ import annotations

import json
from collections.abc import Mapping

from demi.core.errors import TargetError
from demi.webapp.multiprocess.backend import ProcessBackend
from demi.webapp.multiprocess.deployment import ROUTES, Deployment
from demi.webapp.multiprocess.server import DOCUMENT_PATH
from demi.webapp.routes import framework_facts
from demi.webapp.served_document import complete_document, without_wrong_base


def find_document(backend: ProcessBackend, deployment: Deployment) -> Mapping[str, object]:
    """Return the OpenAPI document that the user gave, or else one built from the running application.

    Raises TargetError if there is none.
    """
    inferred = None
    if deployment.has_own_server:
        response = backend.get(DOCUMENT_PATH)
        inferred = response.body if response.status == 200 else None
    if deployment.document:
        return {
            **framework_facts(inferred or {}),
            **without_wrong_base(deployment.document, backend),
        }
    found = complete_document(inferred, backend)
    if found is None and deployment.place:
        lines = backend.run_command(ROUTES, deployment.routes()) or ()
        printed = [json.loads(line) for line in lines if line.startswith('{"paths": {"')]
        # The user's own server does not answer the path at which demi's server logs in.
        found = {**printed[-1], "x-test-login": ""} if printed else None
    if found is None:
        raise TargetError(
            "the application has no OpenAPI document at the usual places",
            remedy="give its document with --api openapi.json, or a recording with --api session.har",
        )
    return found
