"""Make the elliptic-curve keys repeatable that hosts generate with the package `cryptography`.

It takes its randomness from OpenSSL, which demi cannot replace. Key exchanges, as in SSH, QUIC and Noise,
would therefore send other bytes in every run. Outside a host, keys stay random.
"""

from __future__ import annotations

import sys
from collections.abc import Callable
from functools import wraps
from hashlib import shake_256
from typing import Any

from demi.interpose.asyncio.host import HOST, Host

_PACKAGE = "cryptography.hazmat.primitives.asymmetric"
_KEY_BYTES = {"X25519": 32, "Ed25519": 32, "X448": 56, "Ed448": 57}
_patched: set[str] = set()


def _next_secret(host: Host, size: int) -> bytes:
    """Return the bytes of a host's next key. They leave its random stream as it is."""
    host.keys += 1
    return shake_256(f"{host.name} {host.incarnation} {host.keys}".encode()).digest(size)


def _patch_key_class(key_class: Any, size: int) -> None:
    """Replace the method `generate` of a class of private keys, whose secret has so many bytes."""
    real = key_class.generate

    def generate() -> object:
        """Generate a private key, from the running host's next secret if there is such a host."""
        host = HOST.get()
        return real() if host is None else key_class.from_private_bytes(_next_secret(host, size))

    key_class.generate = staticmethod(generate)


def _patch_named_curves(module: Any) -> None:
    """Replace `ec.generate_private_key`."""
    real: Callable[..., object] = module.generate_private_key

    @wraps(real)
    def generate_private_key(curve: Any, backend: object = None) -> object:
        """Generate a private key, from the running host's next secret if there is such a host."""
        host = HOST.get()
        if host is None or not isinstance(curve, module.EllipticCurve):
            return real(curve, backend)
        size = curve.key_size // 8 - 1  # so that the number is below the order of the curve
        return module.derive_private_key(1 + int.from_bytes(_next_secret(host, size)), curve)

    module.generate_private_key = generate_private_key


def patch_key_generation() -> None:
    """Patch the modules of `cryptography` that are loaded, for the rest of the process."""
    for name in (*_KEY_BYTES, "ec"):
        module = sys.modules.get(f"{_PACKAGE}.{name.lower()}")
        if module is None or name in _patched:
            continue
        _patched.add(name)
        if name == "ec":
            _patch_named_curves(module)
        else:
            _patch_key_class(getattr(module, f"{name}PrivateKey"), _KEY_BYTES[name])
