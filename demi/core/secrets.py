"""Mask passwords, tokens and cookies in everything that demi shows or exports.

A secret is recognized by its position, such as the value of an Authorization header, or by its
value, once that is known from `--login`, `--header`, the environment or such a position. What is
recorded lacks the values of secret variables already; see `redaction.py`.
"""

from __future__ import annotations

import base64
import json
import os
import re
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from functools import lru_cache
from typing import Any
from urllib.parse import quote, quote_plus

MASK = "***"
SECRET_SETTINGS = ("login", "header")
SECRETS_FOLDER = "/run/secrets/"
"""Where a container finds the `secrets` of its Compose file."""
MIN_DISTINCT_LENGTH = 8
"""A shorter secret may be an ordinary word, so it is masked only where it stands alone or in quotes."""
MIN_TOKEN_LENGTH = 16
"""A secret of this length is no word, so it is masked even where only its beginning is left."""
MIN_PART_LENGTH = 10
"""A shorter part of a variable's value may as well be other text."""

SECRET_HEADERS = ("authorization", "proxy-authorization", "cookie", "set-cookie", "x-api-key")
TOKEN_FIELDS = ("access_token", "refresh_token", "id_token")
_USER_SEPARATOR = re.compile(r"\s+(?=[^\s:]+:)")
AUTH_SCHEME = re.compile(r"(?:Basic|Bearer|Digest|Token|JWT) +", re.I)
_COOKIE = re.compile(r"((?:^|[;\n] *)([^=;\s]+)=)([^;\n]+)")
_COOKIE_ATTRIBUTES = ("path", "domain", "expires", "max-age", "samesite")
_TOKEN_IN_TEXT = re.compile(
    rf"""(?:{"|".join(TOKEN_FIELDS)})(?:\\*["']: *\\*["']|=)([^"'\\&\s]+)"""
)
"""A token in the text of JSON, of a Python dictionary or of a form, however often that was quoted."""
_SECRET_COLUMN = r"\w*(?:token|secret|password|api_?key|session_key|session_data)"
_SECRET_CELL = re.compile(rf'"({_SECRET_COLUMN}|key)": "([^"\\]+)("|$)', re.I)
"""A cell in the text of a row, which may have been cut off within the value."""
_TABLE_OF_SECRETS = re.compile(r"table \S*(token|session|key)s?$", re.I)
_SECRET_SUFFIX = (
    "TOKEN|SECRET|PASSWORD|PASSWD|PASSPHRASE|APIKEY|_KEY|_PASS|_PWD|_AUTH|SECRET_KEY_BASE"
)
_SECRET_VARIABLE = re.compile(rf"(?:{_SECRET_SUFFIX})$", re.I)
_NO_SECRETS = ("postgres", "password", "secret", "testing", "mariadb", "default", "disabled")
"""Well-known values of secret variables, which are ordinary words in demi's output."""
_WORD = re.compile(
    r"(?=.{1,9}$)[a-z]+[_.-]?[a-z]*|[A-Z][a-z]{1,8}|[A-Z_]{1,9}|\d{1,9}"
    r"|[a-z]{5,12}(?:ion|ment|[ae]nce|ship|ing|ed|[eo]r|ble|ity|ncy|ous|[ae]nt|age)s?"
)
"""A short word or number, or a longer word with an English ending."""
MIN_VARIABLE_LENGTH = 6
"""A shorter value of a secret variable is a switch or a placeholder."""
_PATH = re.compile(r"(/[a-z_.-][\w.-]{0,15})(/[\w.-]+)+")
"""A random key in Base64 may begin with a slash too, but hardly with a short name in lower case."""
_SECRET_PARAMETER = r"[\w-]*(?:token|secret|password|passwd|api[_-]?key|signature)"
_VALUE_IN_URL = r"""[^&#\s"'\\<>{}]*[^&#\s"'\\<>{}.,;:)]"""
_PASSWORD_IN_URL = re.compile(r"(://[^\s:/@]*:)[^\s/@]+(?=@)")
_BY_POSITION = (
    re.compile(rf"([?&]{_SECRET_PARAMETER}=){_VALUE_IN_URL}", re.I),
    _PASSWORD_IN_URL,
    # Redis's AUTH as a list of words, with or without a user, however often it was quoted.
    re.compile(
        r"""((?:\[|\b[23]\\*["'], *)\\*["']AUTH\\*["'], *(?:\\*["'][^"'\\]*\\*["'], *)?\\*["'])[^"'\\]+""",
        re.I,
    ),
)
"""Secrets that their place in any text gives away. The first group is what precedes the secret."""
_SECRET_LITERAL = re.compile(
    rf"((?:token|secret|passw(?:or)?d|secret_key|api_?key|(?-i:{_SECRET_SUFFIX}))"
    r"""["']?\]?\s*(?::\s*str\s*=|:=|=|:)\s*b?)"""
    r"""(["'])(?:(?!\2).){4,}\2""",
    re.I,
)
"""The short suffixes count only in capitals, since a name such as `sort_key` is ordinary code."""
_SECRET_ASSIGNMENT = re.compile(rf"""((?:{_SECRET_SUFFIX})=)[^\s"'$({{\\]{{4,}}(?=[\s"']|$)""")
"""A variable that is set within a command."""
MARKERS = re.compile(r"token|secret|passw|api[_-]?key|signature|auth|cookie|://[^\s/@]*@", re.I)
"""Matches every text in which a secret can be recognized by its position, and many others."""


_is_enabled = True
_remembered: dict[str, None] = {}


def remember_secrets(values: Iterable[str]) -> None:
    """Mask these values in all further lines of output of this process."""
    _remembered.update(dict.fromkeys(values))


def set_masking(enabled: bool) -> None:
    """Switch masking on or off for this process, as `--show-secrets` does."""
    global _is_enabled  # noqa: PLW0603 - exporters and viewers have no access to the options
    _is_enabled = enabled


def is_masking() -> bool:
    return _is_enabled


def mask_setting[Value](name: str, value: Value) -> Value | str:
    """Return a setting's value with its secrets masked: the passwords for `login`, and the header values
    for `header`. Other settings are returned unchanged.
    """
    if not _is_enabled or name not in SECRET_SETTINGS or not isinstance(value, str):
        return value
    separator, joint = (" ", ":") if name == "login" else ("\n", ": ")
    return (
        separator.join(f"{key}{joint}{MASK}" for key, _ in split_credentials(name, value)) or value
    )


def is_masked(name: str, value: object) -> bool:
    """Return whether a setting was copied from demi's output without putting its secret back."""
    return isinstance(value, str) and any(
        secret == MASK for _, secret in split_credentials(name, value)
    )


def mask_arguments(arguments: Sequence[str]) -> list[str]:
    """Mask the secret settings on a command line, in any of their spellings."""
    masked = list(arguments)
    for index, prefix, name, value in secret_arguments(arguments):
        masked[index] = prefix + mask_setting(name, value)
    return masked


def secret_arguments(arguments: Sequence[str]) -> Iterator[tuple[int, str, str, str]]:
    """Yield the index, the text before the value, the setting and the value of each secret option."""
    for index, argument in enumerate(arguments):
        previous = arguments[index - 1] if index else ""
        for name in SECRET_SETTINGS:
            prefixes = [f"--{name}=", f"--set={name}=", *([f"{name}="] * (previous == "--set"))]
            prefixes += [""] * (previous == f"--{name}")
            for prefix in [prefix for prefix in prefixes if argument.startswith(prefix)][:1]:
                yield index, prefix, name, argument.removeprefix(prefix)


def split_credentials(name: str, value: str) -> list[tuple[str, str]]:
    """Split a secret setting into user names and passwords, or header names and values."""
    if name not in SECRET_SETTINGS or ":" not in value:
        return []
    parts = _USER_SEPARATOR.split(value.strip()) if name == "login" else value.splitlines()
    split = [part.partition(":") for part in parts if part.strip()]
    return [
        (key.strip(), secret if name == "login" else secret.strip()) for key, _, secret in split
    ]


def secrets_in_rows(rows: Iterable[Sequence[str]]) -> Iterator[str]:
    """Yield the tokens and passwords in the rows of a report, each a label, a place and its content."""
    for _, place, content in rows:
        for column, value, end in _SECRET_CELL.findall(content):
            is_secret = column.lower() != "key" or _TABLE_OF_SECRETS.match(place)
            if is_secret and (len(value) >= MIN_TOKEN_LENGTH or not end):
                yield value


def secret_variables(
    environment: Mapping[str, str] = os.environ, is_file: Callable[[str], object] = os.path.isfile
) -> dict[str, str]:
    """Return by their names the variables that are named like secrets, and the passwords in any URL.

    A value for which `is_file` holds names the file of a secret, and is not one itself.
    """
    found = {}
    for name, value in environment.items():
        if _SECRET_VARIABLE.search(name) and not (_PATH.fullmatch(value) or is_file(value)):
            found[name] = value
        if "@" in value:
            for number, match in enumerate(_PASSWORD_IN_URL.finditer(value), 1):
                found[f"{name}_PASSWORD{number}"] = match[0].removeprefix(match[1])
    return {name: found[name] for name in sorted(found) if is_distinctive(found[name])}


def is_secret_variable(name: str, value: str) -> bool:
    """Return whether a variable is named like a secret or holds one, however short that is."""
    return bool(
        _SECRET_VARIABLE.search(name) or _PASSWORD_IN_URL.search(value) or MARKERS.search(value)
    )


def is_distinctive(secret: str) -> bool:
    """Return whether the value of a secret variable is more than a switch or a well-known default."""
    return len(secret) >= MIN_VARIABLE_LENGTH and secret.lower() not in _NO_SECRETS


def is_word(secret: str) -> bool:
    """Return whether a secret may well occur in a text that has nothing to do with it."""
    return _WORD.fullmatch(secret) is not None


def mask_text(text: str, environment: Mapping[str, str] = os.environ) -> str:
    """Mask the secrets that are recognized without knowing a target, as any line of output needs."""
    masker = _masker_of_environment((*secret_variables(environment).values(), *_remembered))
    return masker.text(text) if masker.may_change(text) else text


def mask_literals(line: str) -> str:
    """Mask the strings that a line of source code assigns to names such as `PASSWORD`."""
    if not _is_enabled:
        return line
    return _SECRET_ASSIGNMENT.sub(rf"\1{MASK}", _SECRET_LITERAL.sub(rf"\1\2{MASK}\2", line))


@lru_cache(maxsize=1)
def _masker_of_environment(values: tuple[str, ...]) -> Masker:
    """Return a masker that knows only the environment. It is made anew when those `values` change."""
    return Masker(variables=values)


def _redis_password_index(words: Sequence[object]) -> int | None:
    """Return where the password stands among the words of a Redis command, if it has one."""
    command = words[0].upper() if words and isinstance(words[0], str) else ""
    if command == "AUTH" and len(words) in (2, 3):
        return len(words) - 1
    upper = [str(word).upper() for word in words] if command in ("HELLO", "CONFIG") else []
    for keyword, distance in (("AUTH", 2), ("REQUIREPASS", 1), ("MASTERAUTH", 1)):
        if keyword in upper[:-distance]:
            return upper.index(keyword) + distance
    return None


def _encoded_forms(secret: str) -> set[str]:
    """Return the forms that a secret takes in JSON, URLs, Python reprs and SQL."""
    forms = {secret, repr(secret)[1:-1], secret.replace("'", "''")}
    forms |= {encode(secret, safe="", errors="replace") for encode in (quote, quote_plus)}
    for _ in range(2):  # a JSON body may itself be a string inside JSON
        for ascii_only in (True, False):
            forms |= {json.dumps(form, ensure_ascii=ascii_only)[1:-1] for form in forms}
    return forms


def list_forms(secret: str) -> set[str]:
    """Return the texts that give a secret away: its encoded forms, its long lines, and it within Base64."""
    forms = _encoded_forms(secret)
    forms.update(line for line in secret.splitlines() if len(line) >= 2 * MIN_TOKEN_LENGTH)
    data = secret.encode(errors="replace")
    for skipped in range(
        3
    ):  # Base64 encodes groups of three bytes, and the secret may begin anywhere.
        groups = data[skipped : len(data) - (len(data) - skipped) % 3]
        for encode in (base64.b64encode, base64.urlsafe_b64encode):
            if len(groups) >= MIN_VARIABLE_LENGTH:
                forms.add(encode(groups).decode())
    return forms


def any_of(texts: Iterable[str]) -> str:
    """Return a regular expression that matches any of the texts, longest first."""
    return "|".join(map(re.escape, sorted(texts, key=lambda text: (-len(text), text))))


def list_rules(secrets: Collection[str]) -> Iterator[tuple[str, str]]:
    """Yield the regular expressions for some secrets in all their forms, each with its replacement."""
    if secrets:
        yield any_of({form for secret in secrets for form in list_forms(secret)}), MASK
    for secret in sorted(secrets):  # binary messages are stored in hexadecimal
        encoded = secret.encode(errors="replace")
        yield encoded.hex(), b"*".hex() * len(encoded)


def list_rules_of_cuts(secrets: Collection[str]) -> Iterator[tuple[str, str]]:
    """Yield the rules for what is left of long secrets around an ellipsis, or at the end of a label."""
    for secret in sorted(secret for secret in secrets if len(secret) >= MIN_TOKEN_LENGTH):
        heads = (secret[:length] for length in range(MIN_PART_LENGTH, len(secret)))
        head = next((head for head in heads if not is_word(head)), secret)
        middle = f"[{re.escape(''.join(sorted(set(secret))))}]{{0,{len(secret)}}}?"
        yield rf"{re.escape(head)}{middle}(?= ?(…|\.\.\.)|(#\d+)?$)", MASK
        yield rf"(…|\.\.\.){middle}{re.escape(secret[-MIN_PART_LENGTH:])}", rf"\1{MASK}"


class Masker:
    """Masks secrets in text and in JSON data. It knows those of the environment from the start.

    Args:
        config: The configuration of a target, whose `login` and `header` settings are secret.
        variables: The secret values of another environment, such as a server's.
    """

    def __init__(
        self, config: Mapping[str, object] | None = None, variables: Iterable[str] = ()
    ) -> None:
        self._secrets: set[str] = set()
        self._short_passwords: set[str] = set()
        self._headers = set(SECRET_HEADERS)
        self._fields = set(TOKEN_FIELDS)
        self._rules: list[tuple[re.Pattern[str], str]] = []
        self._tokens: dict[str, set[str]] = {}
        """The long secrets, by their first characters."""
        self.learn_config(config or {})
        variables = (*secret_variables().values(), *_remembered, *variables)
        self._learn(value for value in variables if not is_word(value))
        self._short_passwords.update(variables)
        self._variables = set(variables)

    @property
    def has_secrets(self) -> bool:
        """Whether any secret value or any header of the user's is known."""
        return bool(self._secrets or self._short_passwords or self._headers - set(SECRET_HEADERS))

    def may_change(self, text: str) -> bool:
        """Return whether masking may change a text, or the data whose JSON it is. This test is quick."""
        return self.has_secrets or MARKERS.search(text) is not None

    def learn_config(self, config: Mapping[str, object]) -> None:
        """Remember the secrets of a target's configuration."""
        for name in SECRET_SETTINGS:
            value = config.get(name)
            for key, secret in split_credentials(name, value) if isinstance(value, str) else ():
                if name == "header":
                    self._headers.add(key.lower())
                    self._learn_header(key.lower(), secret)
                elif secret and secret != MASK:
                    self._fields.add("password")
                    self._short_passwords.add(secret)
                    basic = base64.b64encode(f"{key}:{secret}".encode(errors="replace")).decode()
                    self._learn([secret, basic])
                self._rules = []

    def learn_data(self, data: object) -> None:
        """Remember the tokens and cookies in JSON data, so that they are masked elsewhere, too."""
        if isinstance(data, str):
            self._learn(_TOKEN_IN_TEXT.findall(data))
        elif isinstance(data, list | tuple):
            if (index := _redis_password_index(data)) is not None:
                self._learn([data[index]])
            for item in data:
                self.learn_data(item)
        elif isinstance(data, dict):
            headers = data.get("headers")
            for name, value in headers.items() if isinstance(headers, dict) else ():
                if isinstance(value, str) and str(name).lower() in self._headers:
                    self._learn_header(str(name).lower(), value)
            self._learn(data.get(field) for field in TOKEN_FIELDS)
            self.learn_data(list(data.values()))

    def learn_rows(self, rows: Iterable[Sequence[str]]) -> None:
        """Remember the secrets that the rows of a report quote from tables and responses."""
        self._learn(secrets_in_rows(rows))

    def _learn_header(self, name: str, value: str) -> None:
        """Remember the secret in a header's value: its cookie values, or its credentials."""
        if name.endswith("cookie"):
            cookies = _COOKIE.finditer(value)
            self._learn(match[3] for match in cookies if match[2].lower() not in _COOKIE_ATTRIBUTES)
        else:
            self._learn([AUTH_SCHEME.sub("", value, count=1)])

    def _learn(self, values: Iterable[object]) -> None:
        """Remember those values as secrets that are strings long enough to be distinctive."""
        for value in values:
            is_distinct = isinstance(value, str) and len(value) >= MIN_DISTINCT_LENGTH
            if is_distinct and value not in self._secrets:
                self._secrets.add(str(value))
                if len(token := str(value)) >= MIN_TOKEN_LENGTH:
                    self._tokens.setdefault(token[:MIN_DISTINCT_LENGTH], set()).add(token)
                self._rules = []

    def text(self, text: str) -> str:
        """Return a text with all known secrets replaced by a mask."""
        if not _is_enabled:
            return text
        self._rules = self._rules or self._compile()
        for pattern, replacement in self._rules:
            text = pattern.sub(replacement, text)
        return "…".join(map(self._mask_end, text.split("…"))) if self._tokens else text

    def _mask_end(self, text: str) -> str:
        """Mask the beginning of a secret at the end of a text, which was cut before it was masked."""
        kept = text.rstrip(" .")
        for beginning, tokens in self._tokens.items():
            start = kept.rfind(beginning)
            if start >= 0 and any(token.startswith(kept[start:]) for token in tokens):
                return kept[:start] + MASK + text[len(kept) :]
        return text

    def data[Value](self, data: Value) -> Value:
        """Return JSON data with its secret values masked. Keys stay as they are."""
        masked: Value = self._mask(data, "") if _is_enabled else data
        return masked

    def _mask(self, data: Any, key: str) -> Any:
        """Mask the secrets in JSON data recursively. `key` is the key under which `data` is stored."""
        if isinstance(data, str):
            return MASK if key in self._fields or data in self._short_passwords else self.text(data)
        if type(data) in (list, tuple):
            password = _redis_password_index(data)
            return type(data)(
                MASK if index == password else self._mask(item, "")
                for index, item in enumerate(data)
            )
        if not isinstance(data, dict):
            return data
        masked = {name: self._mask(value, str(name)) for name, value in data.items()}
        for name, value in data.items():
            if key == "headers" and isinstance(value, str) and str(name).lower() in self._headers:
                scheme = AUTH_SCHEME.match(value)
                masked[name] = (scheme[0] if scheme else "") + MASK
            elif key in ("config", "settings") and name in SECRET_SETTINGS:
                masked[name] = mask_setting(name, value)
        return masked

    def _compile(self) -> list[tuple[re.Pattern[str], str]]:
        """Return the (regular expression, replacement) pairs that mask the known secrets, followed by
        those that mask sensitive headers and JSON fields in raw text.
        """
        rules: list[tuple[str | re.Pattern[str], str]] = [*list_rules(self._secrets)]
        rules += list_rules_of_cuts(self._variables)
        if self._short_passwords:
            forms = {form for secret in self._short_passwords for form in _encoded_forms(secret)}
            rules.append((rf"""(?<=["'=])(?:{any_of(forms)})(?=\\*["']|&|$)""", MASK))
        headers = any_of(self._headers)
        fields = any_of(self._fields)
        scheme = rf"(?:{AUTH_SCHEME.pattern})?"
        rules += [
            # A header line of a raw request, or an argument of curl.
            (rf"""(?i)((?:\n|\\n|-H ["'])(?:{headers}): *{scheme})[^\r\n\\"']+""", rf"\1{MASK}"),
            # A field of a JSON text, which may have been cut off within the value.
            (rf'("(?:{fields})": *")(?:[^"\\]|\\.)*', rf"\1{MASK}"),
        ]
        rules += [(pattern, rf"\1{MASK}") for pattern in _BY_POSITION]
        return [(re.compile(pattern), replacement) for pattern, replacement in rules]
