"""Answer a worker's outgoing HTTP requests and mail with the stub, and collect them as its effects."""

from __future__ import annotations

import sys
from collections.abc import Mapping, Sequence
from typing import Any

from demi.webapp.outside.stub import MAIL, Response, Stub, StubRule
from demi.webapp.outside.threads import install
from demi.webapp.scenes.messages import IDEMPOTENCY_KEY


class WorkerStub(Stub):
    """The stub for outgoing requests in one worker.

    Each worker has its own, so the scheduler must recognize an idempotency key that two workers send.
    """

    def __init__(self, rules: Sequence[StubRule]) -> None:
        super().__init__(rules)
        # Django's test settings collect mail in a list instead of sending it.
        self._outbox = getattr(sys.modules.get("django.core.mail"), "outbox", [])
        self._already_sent = 0
        install(self)

    def begin_request(self, seed: str) -> None:
        """Forget the effects of the test and of earlier requests."""
        self.begin_again({}, seed)
        self._already_sent = len(self._outbox)

    def respond(
        self, method: str, url: str, headers: Mapping[str, str], body: bytes, label: str = ""
    ) -> Response:
        """Answer an outgoing request, and store its idempotency key with the recorded messages."""
        before = {destination: len(sent) for destination, sent in self.messages.items()}
        response = super().respond(method, url, headers, body, label)
        if key := next((value for name, value in headers.items() if "idempoten" in name), ""):
            for destination, sent in self.messages.items():
                for message in sent[before.get(destination, 0) :]:
                    message[IDEMPOTENCY_KEY] = key
        return response

    def effects(self) -> dict[str, list[Any]]:
        """Return the outgoing requests and mail of the current request, by destination."""
        mail = [
            {"to": sorted(map(str, sent.recipients())), "subject": str(sent.subject)}
            for sent in self._outbox[self._already_sent :]
        ]
        return self.messages | ({MAIL: [*self.messages.get(MAIL, ()), *mail]} if mail else {})
