"""Keep the values of secret variables out of everything that demi records.

The secrets are those of the shell, of `.env` and of the target's source, typed credentials, and those of a
world's nodes. Where a replay needs a value, as in a setting or in the arguments of an input, a *stand-in*
such as `REDACTED_API_TOKEN` takes its place, and the replay puts in the value that the variable has then.
Everywhere else the value becomes `***`.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Mapping
from functools import lru_cache
from itertools import count
from pathlib import Path
from typing import Any

from demi.core.secrets import (
    MASK,
    MIN_PART_LENGTH,
    any_of,
    is_word,
    list_forms,
    list_rules,
    list_rules_of_cuts,
    remember_secrets,
    secret_variables,
)
from demi.core.typed_secrets import add_typed
from demi.core.written_secrets import read_env_secrets, read_literal_secrets

STAND_IN = "REDACTED_"
_SOURCE = ""
"""Stands for the target's source among the names of the nodes."""
_BEFORE_WORD = r"""((?i:token|secret|passw(?:or)?d|_key|_pass)\\*["']? ?[=:] ?\\*["']?)"""

Replacement = str | Callable[[re.Match[str]], str]


class Redactor:
    """Replaces regular expressions in texts and in JSON data."""

    def __init__(self, rules: Iterable[tuple[str, Replacement]] = ()) -> None:
        self._rules = [(re.compile(pattern), replacement) for pattern, replacement in rules]

    def __bool__(self) -> bool:
        return bool(self._rules)

    def text(self, text: str) -> str:
        for pattern, replacement in self._rules:
            text = pattern.sub(replacement, text)
        return text

    def data[Value](self, data: Value) -> Value:
        """Return JSON data with all its texts changed, also its keys."""
        redacted: Value = self._redact(data) if self._rules else data
        return redacted

    def _redact(self, data: Any) -> Any:
        if isinstance(data, str):
            return self.text(data)
        if type(data) in (list, tuple):
            return type(data)(map(self._redact, data))
        if isinstance(data, dict):
            return {self._redact(key): self._redact(value) for key, value in data.items()}
        return data


class Secrets:
    """Some secrets, and what removes them. Unlike masking, that cannot be switched off.

    Attributes:
        values: Each secret by its name, which is that of its variable, followed by `__NODE` unless it
            comes from the shell.
        masks: Turns them into `***`.
        stand_ins: Turns them into their stand-ins, and their encoded forms into `***`.
        originals: Turns the stand-ins back.
    """

    def __init__(self, values: Mapping[str, str]) -> None:
        self.values = dict(values)
        # Of the names of one value, the first is the shell's.
        names = {value: name for name, value in reversed(self.values.items()) if not is_word(value)}
        words = {value for value in values.values() if is_word(value)}
        rules: list[tuple[str, Replacement]] = [*list_rules(names), *list_rules_of_cuts(names)]
        named: list[tuple[str, Replacement]] = []
        restoring: list[tuple[str, Replacement]] = []
        if names:
            named.append((any_of(names), lambda found: STAND_IN + names[found[0]]))
            restoring.append((f"{STAND_IN}({any_of(values)})", lambda found: values[found[1]]))
        self.stand_ins = Redactor([*named, *rules])
        self.originals = Redactor(restoring)
        if words:  # An ordinary word is a secret only where it is called one.
            rules.append((rf"{_BEFORE_WORD}(?:{any_of(words)})\b", rf"\1{MASK}"))
            rules.append((rf"(://[^\s:/@]*:)(?:{any_of(words)})(?=@)", rf"\1{MASK}"))
        self.masks = Redactor(rules)

    def __bool__(self) -> bool:
        return bool(self.values)

    def find_in(self, encoded: bytes) -> list[str]:
        """Return the names of the secrets that some JSON may hold. This test is quick."""
        return [
            name
            for name, value in self.values.items()
            if any(sign in encoded for sign in _list_signs(value))
        ]


@lru_cache(maxsize=256)
def _list_signs(secret: str) -> set[bytes]:
    """Return for each form of a secret a piece that is left however it is cut or escaped."""
    forms = *list_forms(secret), secret.encode(errors="replace").hex()
    heads = [form[:MIN_PART_LENGTH] for form in forms]
    parts = *heads, secret[-MIN_PART_LENGTH:]
    return {max(re.findall(r"[A-Za-z0-9_-]*", part), key=len).encode() for part in parts}


_declared: dict[str, dict[str, str]] = {}
_public: list[str] = []
_target_folders: list[Path] = []
_known = [Secrets({})]


def declare_secrets(node: str, secrets: Mapping[str, str]) -> None:
    """Note the secrets of a node by their variables, for the next `gather_secrets`."""
    suffix = re.sub(r"\W", "_", node)
    _declared[node] = {f"{name}__{suffix}": value for name, value in secrets.items()}
    remember_secrets(secrets.values())


def declare_sources(files: Iterable[Path]) -> None:
    """Note the secrets in the source files of the target that is being loaded, and in a `.env` beside it."""
    sources = [*files]
    _target_folders[:] = [file.absolute().parent for file in sources[:1]]
    literals = _with_distinct_names(read_literal_secrets(sources), {})
    _declared[_SOURCE] = {f"{name}__source": value for name, value in literals.items()}
    gather_secrets()


def _with_distinct_names(
    secrets: Iterable[tuple[str, str]], known: Mapping[str, str]
) -> dict[str, str]:
    """Add secrets to the known ones. A name that has another value already gets a number."""
    found = dict(known)
    for name, value in secrets:
        names = (f"{name}_{number}" if number > 1 else name for number in count(1))
        found[next(one for one in names if found.get(one, value) == value)] = value
    return found


def gather_secrets(public: Iterable[str] = ()) -> Secrets:
    """Read the secrets of the shell and of `.env` anew, and return them with the declared ones.

    `public` are names that every trace states, such as those of its nodes. No part of one is a secret.
    They hold until others are given.
    """
    _public[:] = [*public] or _public
    written = read_env_secrets([*_list_current_folder(), *_target_folders])
    found = _with_distinct_names(written, add_typed(secret_variables()))
    for secrets in _declared.values():
        found |= secrets
    names = "\n".join(_public)
    values = {
        name: value
        for name, value in found.items()
        if value not in names and not value.startswith(STAND_IN)
    }
    if values != _known[0].values:
        _known[0] = Secrets(values)
        remember_secrets(value for value in values.values() if not is_word(value))
    return _known[0]


def _list_current_folder() -> list[Path]:
    try:
        return [Path.cwd()]
    except OSError:  # It has been removed.
        return []


def known_secrets() -> Secrets:
    """Return what `gather_secrets` has last found, without its cost."""
    return _known[0]


def variable_of(name: str) -> str:
    """Return the variable in the name of a secret."""
    is_declared = any(name in secrets for secrets in _declared.values())
    return name.rpartition("__")[0] if is_declared else name
