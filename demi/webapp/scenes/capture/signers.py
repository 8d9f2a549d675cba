"""Remember how the test process has signed its tokens, so that a worker can sign one for a second user.

demi never looks for a secret: it repeats the application's own call with other claims.
"""

from __future__ import annotations

import json
from collections.abc import Callable
from functools import wraps
from typing import Any

from demi.webapp.scenes.messages import RETURNED, Answer, Request

REMEMBERED_MAX = 1000
UNKNOWN_TOKEN = 404
_Claims = dict[str, object]
_signers: dict[str, Callable[[_Claims], object]] = {}
"""For each token, the function that makes it again with some claims changed."""


def by_module() -> dict[str, Callable[[Any], None]]:
    """Return, for each module that signs tokens or sessions, the function that hooks it."""

    def hook_pyjwt(module: Any) -> None:
        """Watch both ways in which versions of PyJWT reach their signer."""
        _watch(module.PyJWS, "encode", 1)
        _watch(module, "encode", 0)

    return {
        "jwt.api_jws": hook_pyjwt,
        "jose.jws": lambda module: _watch(module, "sign", 0),
        "itsdangerous.serializer": lambda module: _watch(module.Serializer, "dumps", 1),
    }


def _watch(owner: object, name: str, position: int) -> None:
    """Patch a function that signs the payload at some position of its arguments."""
    real = getattr(owner, name, None)
    if real is None:
        return

    @wraps(real)
    def sign(*arguments: Any, **options: object) -> object:
        """Sign a payload, and remember how."""
        token = real(*arguments, **options)
        payload = arguments[position] if position < len(arguments) else None
        if isinstance(token, str) and isinstance(payload, bytes | dict):
            claims = payload if isinstance(payload, bytes) else dict(payload)
            before = arguments[:position]
            after = arguments[position + 1 :]
            _signers[token] = lambda new: real(*before, _changed(claims, new), *after, **options)
            if len(_signers) > REMEMBERED_MAX:
                _signers.pop(next(iter(_signers)), None)
        return token

    setattr(owner, name, sign)


def _changed(claims: bytes | _Claims, changes: _Claims) -> bytes | _Claims:
    """Return claims with other values, in the form that they had."""
    if isinstance(claims, bytes):
        return json.dumps(json.loads(claims) | changes).encode()
    return claims | changes


def sign_again(request: Request) -> Answer:
    """In a worker, return the token in a request's path with the claims in its body."""
    if request.path not in _signers:
        return Answer(UNKNOWN_TOKEN)
    return Answer(RETURNED, _signers[request.path](json.loads(request.body)))
