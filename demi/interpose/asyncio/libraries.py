"""Adapt well-known libraries to being run thousands of times, each time in the same way.

Password hashes get their lowest cost, since a login that takes half a second decides no order. The
cost is stored in each hash, so existing hashes are still checked correctly.

SQLAlchemy loads the columns of a row in the order of their memory addresses. Models that are
serialized as they are, such as SQLModel's, would list their fields differently in each run.
"""

from __future__ import annotations

import contextlib
import functools
import importlib
import sys
from collections import OrderedDict
from collections.abc import Callable
from typing import Any
from weakref import WeakKeyDictionary

from demi.interpose.asyncio import host_threads
from demi.interpose.asyncio.host import HOST


def _bcrypt(module: Any) -> None:
    """Patch bcrypt to use its lowest cost inside hosts."""
    real = module.gensalt

    def gensalt(rounds: int = 12, prefix: bytes = b"2b") -> object:
        """Generate a bcrypt salt, with the minimum number of rounds inside a host."""
        return real(rounds if HOST.get() is None else 4, prefix)

    module.gensalt = gensalt


def _passlib(module: object) -> None:
    """Lower the default rounds of passlib's hash schemes to their minimum."""
    for kind in vars(module).values():
        if isinstance(kind, type) and "default_rounds" in vars(kind):
            rounds: Any = kind
            rounds.default_rounds = max(rounds.min_rounds or 1, 1)


def _argon2(module: Any) -> None:
    """Patch argon2 to use its lowest cost inside hosts."""
    real = module.PasswordHasher.__init__

    @functools.wraps(real)
    def init(self: object, *args: object, **options: object) -> None:
        """Initialize a `PasswordHasher`, with minimal cost parameters inside a host."""
        if HOST.get() is not None:
            args = ()
            options = {**options, "time_cost": 1, "memory_cost": 8, "parallelism": 1}
        real(self, *args, **options)

    module.PasswordHasher.__init__ = init


def _werkzeug(module: Any) -> None:
    """Patch Werkzeug to hash passwords with a single iteration."""
    real = module.generate_password_hash

    def generate_password_hash(password: str, method: str = "scrypt", salt_length: int = 16) -> str:
        """Hash a password, with a single PBKDF2 iteration inside a host."""
        if HOST.get() is not None:
            method = "pbkdf2:sha256:1"
        hashed: str = real(password, method, salt_length)
        return hashed

    module.generate_password_hash = generate_password_hash
    # An application that is imported only once has taken the real function already.
    real.__defaults__ = ("pbkdf2:sha256:1", *real.__defaults__[1:])


def _django(module: Any) -> None:
    """Lower the cost of Django's password hashers to their minimum."""
    module.PBKDF2PasswordHasher.iterations = 1
    # The hash of an existing user keeps its iterations, and every run checks the same password.
    module.pbkdf2 = functools.lru_cache(maxsize=64)(module.pbkdf2)
    argon2 = module.Argon2PasswordHasher
    argon2.time_cost = 1
    argon2.memory_cost = 8
    argon2.parallelism = 1
    module.BCryptSHA256PasswordHasher.rounds = 4


def _django_cache(module: object) -> None:
    """Give each run its own in-memory cache, and let threads be preempted before they use it.

    Django is imported once for all runs, and its modules have no other preemption points.
    """
    cache_class = importlib.import_module("django.core.cache.backends.locmem").LocMemCache
    stores: WeakKeyDictionary[Any, dict[tuple[int, int, str], Any]] = WeakKeyDictionary()

    def per_run(name: str) -> property:
        """Return a property that gives each run and host its own value of a cache attribute."""

        def get(cache: object) -> Any:
            """Return the running host's copy of the attribute. Reading the lock is a preemption point."""
            host = HOST.get()
            shared = vars(cache)[name]
            if host is None or host.loop.dead:
                return shared
            if name == "_lock":  # every operation takes it once, and is atomic from there on
                host_threads.pause("cache")
                return contextlib.nullcontext()
            key = host.index, id(shared), name  # caches of one LOCATION share their dictionaries
            return stores.setdefault(host.loop, {}).setdefault(key, OrderedDict())

        return property(get, lambda cache, value: vars(cache).__setitem__(name, value))

    for name in ("_cache", "_expire_info", "_lock"):
        setattr(cache_class, name, per_run(name))


def _sqlalchemy(module: Any) -> None:
    """Make SQLAlchemy iterate over a mapper's properties in a deterministic order."""

    def _prop_set(self: object) -> object:
        """Return a mapper's properties as an ordered set."""
        return module.util.OrderedSet(vars(self)["_props"].values())

    module.Mapper._prop_set = module.HasMemoized.memoized_attribute(_prop_set)


_ADAPTERS: dict[str, Callable[[Any], None]] = {
    "bcrypt": _bcrypt,
    "passlib.handlers.bcrypt": _passlib,
    "passlib.handlers.pbkdf2": _passlib,
    "argon2": _argon2,
    "werkzeug.security": _werkzeug,
    "django.contrib.auth.hashers": _django,
    "sqlalchemy.orm.mapper": _sqlalchemy,
    "django.core.handlers.base": _django_cache,
}
_adapted: set[str] = set()


def adapt() -> None:
    """Adapt all supported libraries that are loaded, for the rest of the process."""
    for name, adapter in _ADAPTERS.items():
        if name in sys.modules and name not in _adapted:
            _adapted.add(name)
            adapter(sys.modules[name])
