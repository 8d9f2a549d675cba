"""Keep password hashes, which are slow by design, from taking most of the time of every run."""

from __future__ import annotations

import hashlib
import posix
import sys
from collections.abc import Callable
from contextlib import suppress
from typing import Any

MIN_BCRYPT_ROUNDS = 4
_CHEAPEST_ARGON2 = {"time_cost": 1, "memory_cost": 8, "parallelism": 1}
_PURE_FUNCTIONS = {
    "hashlib": ("scrypt", "pbkdf2_hmac"),
    "bcrypt": ("hashpw", "checkpw"),
    "argon2._password_hasher": ("verify_secret",),
}
_TRUE = b"true"


def speed_up_password_hashes(folder: str) -> None:
    """Share the results of hash functions between workers, and make new hashes cheap or repeatable."""
    for module_name, functions in _PURE_FUNCTIONS.items():
        names = vars(sys.modules[module_name]) if module_name in sys.modules else {}
        for name in filter(names.__contains__, functions):
            names[name] = _remembering(names[name], f"{folder}/{name}-")
    if bcrypt := sys.modules.get("bcrypt"):
        real_salt = bcrypt.gensalt
        vars(bcrypt)["gensalt"] = lambda rounds=0, prefix=b"2b": real_salt(
            MIN_BCRYPT_ROUNDS, prefix
        )
    if argon2 := sys.modules.get("argon2._password_hasher"):
        real_hash = argon2.hash_secret
        vars(argon2)["hash_secret"] = lambda **options: real_hash(**options | _CHEAPEST_ARGON2)
    # The next two get a fixed salt, so that their results can be shared as well.
    if werkzeug := sys.modules.get("werkzeug.security"):
        real_gen_salt = werkzeug.gen_salt  # Applications also use it for their tokens.
        vars(werkzeug)["gen_salt"] = lambda length: (
            "s" * length if sys._getframe(1).f_globals is vars(werkzeug) else real_gen_salt(length)
        )
    if django := sys.modules.get("django.contrib.auth.hashers"):
        django.PBKDF2PasswordHasher.salt = lambda hasher: "s" * 22


def _remembering(function: Callable[..., Any], prefix: str) -> Callable[..., object]:
    """Wrap a hash function so that its results are cached in files that all workers share.

    The wrapper uses `posix` directly, to bypass a worker's private file system.
    """

    def call(*arguments: Any, **options: Any) -> object:
        """Return the cached hash for these arguments, or compute and cache it."""
        path = prefix + hashlib.sha256(repr((arguments, options)).encode()).hexdigest()
        with suppress(OSError):
            known = bytes.fromhex(posix.readlink(path))
            return True if known == _TRUE else known
        result = function(*arguments, **options)
        if result:
            with suppress(OSError):  # A link is written in one step, so no reader sees half of it.
                posix.symlink((_TRUE if result is True else result).hex(), path)
        return result

    return call
