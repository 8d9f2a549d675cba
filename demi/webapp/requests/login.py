"""The ways in which a client may log in to an application, and how to tell that a login failed.

A document rarely says how to get a token, so this module lists the plausible ways, the likeliest first.
`demi/webapp/probing.py` tries them.
"""

from __future__ import annotations

import base64
import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from enum import Enum
from typing import Any
from urllib.parse import urlsplit

from demi.core.errors import UsageError
from demi.history.serial import HttpResult
from demi.importers.browser import BEARER, EMAIL_FIELD, PASSWORD_FIELD, USER_FIELD
from demi.importers.html_forms import PASSWORD, WORDS
from demi.importers.openapi import resolve
from demi.importers.swagger import URLENCODED
from demi.webapp.requests.operations import ApiOperation, Schema, properties_of
from demi.webapp.routes import TEST_LOGIN

CANDIDATES_MAX = 3
"""Operations that are tried for logging in, and again for registering."""
PLACEHOLDER_KEY = "demi-api-key"
_LOGIN = re.compile(r"log[-_]?in|sign[-_]?in|token|session|auth(?!or)|^jwt$")
_LOGIN_PAGE = re.compile(r"log[-_]?in|sign[-_]?in|authenticate")
_REGISTRATION = re.compile(r"regist|sign[-_]?up|^(setup|install|join)$")
_LOGOUT = re.compile(r"(log|sign)[-_]?(out|off)")
_RECOVERY = re.compile(r"forgot|reset|recover|verif|password|refresh|revoke|change")


@dataclass(frozen=True, slots=True)
class User:
    """The credentials of a user."""

    name: str
    password: str

    @property
    def email(self) -> str:
        """The user's e-mail address: the name itself if it is one, else a made-up address."""
        return self.name if "@" in self.name else f"{self.name}@example.com"


def users_of(text: str) -> list[tuple[str, str]]:
    """Parse `--login`: `ann:secret`, or several such pairs separated by spaces."""
    pairs = re.split(r"\s+(?=[^\s:]+:)", text.strip()) if text.strip() else []
    return [(pair.partition(":")[0], pair.partition(":")[2]) for pair in pairs]


def parse_headers(text: str) -> dict[str, str]:
    """Parse `--header`: one `Name: value` per line. Raises UsageError for any other line."""
    headers = {}
    for number, line in enumerate(filter(str.strip, text.splitlines()), 1):
        match = re.fullmatch(r"\s*([\w!#%&'*+.^`|~-]+)\s*:\s*([ -~]*?)\s*", line, re.ASCII)
        if match is None:  # the line may be a secret, so it is not shown
            raise UsageError(
                f"--header number {number} is not a name, a colon and a value in ASCII",
                remedy="write it as in --header 'X-API-Key: 1234'",
            )
        headers[match[1].lower()] = match[2]
    return headers


class Scheme(Enum):
    """How a client proves who it is."""

    LOGIN = "a login request"
    CLIENT = "OAuth client credentials"
    BASIC = "HTTP Basic authentication"
    TEST_USER = "a superuser that demi creates in its copy of the database"


@dataclass(frozen=True, slots=True)
class LoginMethod:
    """One way of logging in."""

    scheme: Scheme
    login: ApiOperation | None = None
    register: ApiOperation | None = None
    """Creates the user first. Without `login`, its response logs the user in."""
    by_email: bool = False
    """The field for the user's name takes the e-mail address."""
    placement: int = 0
    """An index into `Authentication.placements`."""

    def describe(self) -> str:
        """Name the requests that it makes."""
        steps = [
            operation.name for operation in (self.register, self.login) if operation is not None
        ]
        if self.scheme in (Scheme.BASIC, Scheme.TEST_USER):
            steps = [*steps[: self.register is not None], self.scheme.value]
        return ", then ".join(steps)


class Authentication:
    """What an API document, `--login` and `--header` say about logging in."""

    def __init__(
        self,
        document: Schema,
        operations: Sequence[ApiOperation],
        users: Sequence[tuple[str, str]],
        headers: Mapping[str, str],
    ) -> None:
        """Find the login, registration and logout operations, and list the possible ways to log in.
        `users` holds (name, password) pairs.
        """
        self._document = document
        self._headers = headers
        self.given_users = [User(*pair) for pair in users]
        components = resolve(document, document.get("components"))
        declared = resolve(document, components.get("securitySchemes")).values()
        self._schemes = [resolve(document, scheme) for scheme in declared]
        self._has_basic = any(str(each.get("scheme")).lower() == "basic" for each in self._schemes)
        self._posts = [operation for operation in operations if operation.method == "POST"]
        self._pages = {operation.path for operation in operations if operation.method == "GET"}
        self.placements = self._list_placements()
        """Where a token may go, the likeliest place first."""
        self.logins = self._find_logins()
        self.registrations = self._find_registrations()
        self.logouts = [entry for entry in operations if _LOGOUT.search(entry.last_segment.lower())]
        self.methods = list(self._list_methods())

    def user(self, number: int) -> User:
        """Return the n-th of the given users, or of those that demi registers."""
        return self.given_users[number] if self.given_users else User(WORDS[number], PASSWORD)

    def constant_credentials(
        self, method: LoginMethod | None, user: int
    ) -> dict[str, dict[str, str]]:
        """Return the API keys, Basic authentication and user-given headers for a request, grouped under
        `header`, `query` and `cookie`.

        An API key that nobody gave gets a placeholder, which suffices where only its presence is checked.
        """
        found: dict[str, dict[str, str]] = {"header": {}, "query": {}, "cookie": {}}
        for scheme in self._schemes:
            if placement := _api_key_placement(scheme):
                given = self._headers.get(placement["name"].lower())
                if given or (method is None and not self._headers):
                    found[placement["in"]][placement["name"]] = given or PLACEHOLDER_KEY
        if method is not None and method.scheme == Scheme.BASIC:
            found["header"]["authorization"] = self.basic_header(method, user)
        found["header"] |= self._headers
        return found

    def basic_header(self, method: LoginMethod, number: int) -> str:
        """Return the `Authorization` header of HTTP Basic authentication."""
        user = self.user(number)
        pair = f"{user.email if method.by_email else user.name}:{user.password}"
        return "Basic " + base64.b64encode(pair.encode()).decode()

    def other_placements(self, method: LoginMethod) -> list[LoginMethod]:
        """Return the same login with its token in each other place."""
        indexes = range(len(self.placements) if method.scheme != Scheme.BASIC else 0)
        return [replace(method, placement=index) for index in indexes if index != method.placement]

    def describe_unsupported(self) -> str:
        """Name the API document's schemes that need a person or a certificate, if it has any."""
        names = [
            str(scheme.get("scheme") or scheme.get("type"))
            for scheme in self._schemes
            if scheme.get("type") in ("openIdConnect", "mutualTLS")
            or (scheme.get("type") == "oauth2" and not self._token_urls(scheme))
            or str(scheme.get("scheme", "basic")).lower() not in ("basic", "bearer", "token")
        ]
        return ", ".join(dict.fromkeys(names))

    def _list_placements(self) -> list[Mapping[str, str]]:
        """Return the places where an access token might be sent, the likeliest first."""
        found: list[Mapping[str, str]] = []
        for scheme in self._schemes:
            placement = _api_key_placement(scheme)
            if placement and placement["name"] == "authorization":
                prefixes = ["Bearer ", "Token ", ""]
                prefixes.sort(key=lambda prefix: prefix not in str(scheme.get("description")))
                found += [{**placement, "prefix": prefix} for prefix in prefixes]
            elif placement or str(scheme.get("scheme")).lower() != "basic":
                found.append(placement or BEARER)
        found += [BEARER, {**BEARER, "prefix": "Token "}, {**BEARER, "prefix": ""}]
        return [
            placement for index, placement in enumerate(found) if placement not in found[:index]
        ]

    def _token_urls(self, scheme: Schema) -> dict[str, str]:
        """Return the token URLs of a security scheme's password and client-credentials flows."""
        flows = resolve(self._document, scheme.get("flows"))
        return {
            flow: url
            for flow in ("password", "clientCredentials")
            if isinstance(url := resolve(self._document, flows.get(flow)).get("tokenUrl"), str)
        }

    def _token_operation(self, flow: str) -> Iterator[ApiOperation]:
        """Yield the token endpoints of an OAuth flow, which the API document need not list as operations."""
        for url in filter(None, (self._token_urls(scheme).get(flow) for scheme in self._schemes)):
            path = "/" + re.sub(r"^(\w+://[^/]*)?[./]*", "", url)
            listed = [
                post for post in self._posts if post.path.rstrip("/").endswith(path.rstrip("/"))
            ]
            names = (
                ("username", "password") if flow == "password" else ("client_id", "client_secret")
            )
            properties = {
                "grant_type": {"const": re.sub("C", "_c", flow)},
                **{name: {} for name in names},
            }
            schema = {"properties": properties, "required": list(properties)}
            if listed and (listed[0].request_fields or flow == "password"):
                yield listed[0]
            else:
                yield ApiOperation(
                    "POST", path, (), URLENCODED, schema, request_fields=tuple(properties)
                )

    def _takes_password(self, operation: ApiOperation) -> bool:
        """Return whether an operation's body has a password field, at the top level or one below."""
        fields = properties_of(self._document, operation.schema)
        nested = (
            name for inner in fields.values() for name in properties_of(self._document, inner)
        )
        return any(PASSWORD_FIELD.search(name) for name in (*fields, *nested))

    def _may_have_form(self, operation: ApiOperation) -> bool:
        """Return whether an undocumented operation has a page at the same path that may hold its form."""
        return not operation.documented and operation.path in self._pages

    def _find_logins(self) -> list[ApiOperation]:
        """Return the operations that probably log a user in."""
        found = list(self._token_operation("password"))
        for post in sorted(self._posts, key=lambda post: post.path.count("/")):
            word = post.last_segment.lower()
            if "{" in post.path or _LOGOUT.search(word) or _RECOVERY.search(word) or post in found:
                continue
            takes_basic = self._has_basic and post.secured and not post.request_fields
            if (_LOGIN.search(word) and (takes_basic or self._takes_password(post))) or (
                _LOGIN_PAGE.fullmatch(word) and (self._may_have_form(post) or post.secured)
            ):
                found.append(post)
        return found[:CANDIDATES_MAX]

    def _find_registrations(self) -> list[ApiOperation]:
        """Return the operations that probably register a user."""
        found = [
            post
            for post in self._posts
            if not (post in self.logins or "{" in post.path or _RECOVERY.search(post.path.lower()))
            and not (post.secured and not _REGISTRATION.search(post.last_segment.lower()))
            and (
                self._takes_password(post)
                or (_REGISTRATION.search(post.last_segment.lower()) and self._may_have_form(post))
            )
        ]
        found.sort(key=lambda post: _REGISTRATION.search(post.last_segment.lower()) is None)
        return found[:CANDIDATES_MAX]

    def _list_methods(self) -> Iterator[LoginMethod]:
        """Yield the possible ways to log in, the likeliest first."""
        is_inferred = any(not post.documented for post in self._posts)
        if self.given_users:
            yield from (LoginMethod(Scheme.LOGIN, login) for login in self.logins)
            clients = self._token_operation("clientCredentials")
            yield from (LoginMethod(Scheme.CLIENT, endpoint) for endpoint in clients)
            if self._has_basic or is_inferred or not self.logins:
                yield LoginMethod(Scheme.BASIC)
            return
        if "authorization" in self._headers:
            return
        if path := self._document.get(TEST_LOGIN):
            schema = {
                "properties": {"username": {}, "password": {}},
                "required": ["username", "password"],
            }
            yield LoginMethod(
                Scheme.TEST_USER, ApiOperation("POST", path, (), "application/json", schema)
            )
        for register in self.registrations:
            fields = register.request_fields
            prefers_email = "email" in fields and "username" not in fields
            for login in self.logins:
                for by_email in (prefers_email, not prefers_email):
                    yield LoginMethod(Scheme.LOGIN, login, register, by_email)
            basic = LoginMethod(Scheme.BASIC, None, register, prefers_email)
            is_basic_likely = self._has_basic or (is_inferred and self.logins)
            if is_basic_likely:
                yield basic
            if any(post.secured for post in self._posts) or _REGISTRATION.search(register.path):
                yield LoginMethod(Scheme.LOGIN, None, register)
            if not (is_basic_likely or self.logins):  # accounts must be good for something
                yield basic
        if self._has_basic:
            yield LoginMethod(Scheme.BASIC)


def _api_key_placement(scheme: Schema) -> dict[str, str] | None:
    """Return where an `apiKey` security scheme puts its key, or None for other schemes."""
    location = scheme.get("in")
    name = scheme.get("name")
    if scheme.get("type") != "apiKey" or location not in ("header", "query", "cookie"):
        return None
    return {"in": location, "name": str(name).lower() if location == "header" else str(name)}


def with_credentials(body: object, user: User, by_email: bool, is_typed: bool = True) -> Any:
    """Return a generated body with a user's credentials in the fields that take them, at any depth.

    Unless `is_typed`, the types of its values were only guessed, so a name may replace a number.
    """
    if not isinstance(body, dict):
        return body
    filled = {}
    for name, value in body.items():
        if isinstance(value, dict | list | bool):
            filled[name] = with_credentials(value, user, by_email, is_typed)
        elif PASSWORD_FIELD.search(name) or name == "client_secret":
            filled[name] = user.password
        elif EMAIL_FIELD.search(name):
            filled[name] = user.email
        elif (
            USER_FIELD.search(name) and (isinstance(value, str) or not is_typed)
        ) or name == "client_id":
            filled[name] = user.email if by_email else user.name
        else:
            filled[name] = value
    return filled


def is_credential(name: str) -> bool:
    """Return whether a field of this name takes a user name, e-mail address or password."""
    return any(pattern.search(name) for pattern in (USER_FIELD, EMAIL_FIELD, PASSWORD_FIELD))


def asks_for_login(response: HttpResult) -> bool:
    """Return whether a response refuses the client's identity or redirects it to a login page."""
    if 300 <= response.status < 400 and isinstance(response.body, dict):
        location = urlsplit(str(response.body.get("location", "")).replace("[", ""))
        return _LOGIN_PAGE.search(location.path.lower()) is not None or "next=" in location.query
    return response.status in (401, 403)


def has_failed(response: HttpResult) -> bool:
    """Return whether a response shows a failed login; a form that is shown again counts, with any status."""
    if not 0 < response.status < 400 or asks_for_login(response):
        return True
    if isinstance(response.body, dict):
        return any(response.body.get(key) is False for key in ("success", "ok")) or bool(
            response.body.get("error")
        )
    return re.search(r"type=[\"']?password", str(response.body)) is not None
