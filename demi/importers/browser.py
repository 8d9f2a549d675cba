"""The state of one user of a web application: cookies, access token, CSRF token, and the pages seen.

These keys of a request control it:

- `login`: where later requests carry the token of its response, as in
  `{"in": "header", "name": "authorization", "prefix": "Bearer "}`. `true` means exactly that.
- `page`: the response is read for its links, forms and CSRF token. The path `$location` follows a redirect.
- `submit`: the body is the form that a page had for this path. `fill` is `all`, `required`, `merged`
  (the request's own fields replace the form's) or `added` (they only supply what the form lacks).
  `variant` selects the sample values, and `name`, `email` and `password` are typed into such fields.
- `follow`: path parameters, each with a pattern, whose values are taken from the links seen.
- `csrf`: the name of a cookie that the client may invent, because the server only compares it with a header.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any
from urllib.parse import unquote, urljoin, urlsplit

from demi.history.serial import ServiceRequest
from demi.importers.html_forms import CSRF_FIELD, WORDS, Form, Page

REDIRECT = "$location"
BEARER = {"in": "header", "name": "authorization", "prefix": "Bearer "}
USER_FIELD = re.compile(
    r"^(user_?(name)?|login|name|nick\w*|identi\w+|account|id)$|[-_.]user_?name$", re.I
)
EMAIL_FIELD = re.compile(r"e-?mail(_?address)?$", re.I)
PASSWORD_FIELD = re.compile(r"^(?!.*(reset|forgot|new_?pass)).*(passw|^pass$|pwd)|^confirm$", re.I)
_CSRF_HEADERS = ("x-csrftoken", "x-csrf-token", "csrf-token")
_INVENTED_CSRF = "demi" * 8  # Django accepts any 32 letters
_TOKEN_FIELD = re.compile(
    r"(?!.*(type|refresh|csrf|expir)).*token|jwt|access|(api_?)?key|session_?id", re.I
)
_FREE_TEXT = re.compile(r"title|desc|text|body|note|comment|content|about|^name$")


@dataclass(slots=True)
class Browser:
    """The cookies, tokens and pages that one user's client keeps between requests."""

    _headers: dict[str, str] = field(default_factory=dict)
    _query: str = ""
    _cookies: dict[str, str] = field(default_factory=dict)
    _keeps_cookies: bool = False
    """Until a login or a page, a response's cookies replace all earlier ones."""
    _csrf_token: str = ""
    _location: str = "/"
    _links: list[str] = field(default_factory=list)
    _forms: list[Form] = field(default_factory=list)

    def complete(self, request: ServiceRequest) -> dict[str, object]:
        """Return a request with this user's cookies and tokens, and with the redirects, links and form
        fields of earlier pages filled in.
        """
        done = dict(request)
        if done["path"] == REDIRECT:
            done["path"] = self._location
        if "follow" in done:
            done["path"] = self._follow_links(done)
        if "submit" in done:
            done.update(self._submit(done))
        if self._query:
            done["path"] += ("&" if "?" in done["path"] else "?") + self._query
        accept = "text/html, */*" if "page" in done or "submit" in done else "application/json"
        given = {name: str(value) for name, value in done.get("headers", {}).items()}
        headers = {"accept": accept, **given, **self._headers}
        cookies = {**done.get("cookies", {}), **self._cookies}
        token = self._csrf_token
        if "csrf" in done and done["csrf"] not in cookies:
            cookies[done["csrf"]] = token = _INVENTED_CSRF
        if cookies and (self._keeps_cookies or cookies != self._cookies):
            pairs = [f"{name}={value}" for name, value in cookies.items()]
            headers["cookie"] = "; ".join([given["cookie"], *pairs] if "cookie" in given else pairs)
        if token and done["method"] != "GET":
            headers.update(dict.fromkeys(_CSRF_HEADERS, token))
            for name, value in cookies.items():
                if "xsrf" in name.lower():
                    headers["x-xsrf-token"] = headers["x-xsrftoken"] = unquote(value)
        if "host" in done:
            headers["host"] = done["host"]
        return {**done, "headers": headers}

    def record(self, request: ServiceRequest, headers: Mapping[str, str], content: object) -> None:
        """Store the cookies, access and CSRF tokens, links and forms of a response for this user's later
        requests.
        """
        login = _read_login(request)
        self._keeps_cookies |= login is not None or "page" in request or "submit" in request
        if "set-cookie" in headers:
            self._set_cookies(headers["set-cookie"].split("\n"))
        if login and (token := find_token(content, headers)):
            self._set_token(login, token)
        if not self._keeps_cookies:
            return
        path = str(request["path"]).partition("?")[0]
        self._location = path if request["method"] == "GET" else "/"
        if headers.get("location"):
            self._location = _path_of(path, headers["location"])
            self._links.insert(0, self._location)
        if isinstance(content, str) and "html" in headers.get("content-type", "html"):
            page = Page(path, content)
            self._links[:0] = page.links
            self._forms[:0] = page.forms
            self._csrf_token = page.csrf_token or self._csrf_token
        elif isinstance(content, dict):
            for name, value in content.items():
                if isinstance(value, str) and CSRF_FIELD.search(name):
                    self._csrf_token = value

    def _set_cookies(self, lines: list[str]) -> None:
        """Store or delete cookies according to a response's Set-Cookie lines."""
        pairs = [line.partition(";")[0].strip() for line in lines]
        if not self._keeps_cookies:
            self._headers["cookie"] = "; ".join(pairs)
            self._cookies.clear()
        for line, pair in zip(lines, pairs, strict=True):
            name, _, value = pair.partition("=")
            if value in ("", '""') or re.search(r"max-age=0\b|expires=[^;]*1970", line, re.I):
                self._cookies.pop(name, None)
                continue
            self._cookies[name] = value
            if self._keeps_cookies and CSRF_FIELD.search(name):
                self._csrf_token = unquote(value)
        if self._keeps_cookies:
            self._headers.pop("cookie", None)

    def _set_token(self, placement: Mapping[str, str], token: str) -> None:
        """Store an access token in the query, cookie or header that `placement` names."""
        if placement["in"] == "query":
            self._query = f"{placement['name']}={token}"
        elif placement["in"] == "cookie":
            self._cookies.setdefault(placement["name"], token)
        else:
            self._headers[placement["name"]] = placement.get("prefix", "") + token

    def _follow_links(self, request: ServiceRequest) -> str:
        """Fill path parameters from the latest link that shares the most with the operation's path."""
        path, separator, query = str(request["path"]).partition("?")
        template = request["operation"].partition(" ")[2].split("/")
        segments = path.split("/")
        patterns = request["follow"]
        if len(segments) != len(template):
            return str(request["path"])

        def shared(link: list[str]) -> int:
            """Return how many leading segments of a link match the operation's path template."""
            for index, (wanted, found) in enumerate(zip(template, link, strict=False)):
                pattern = patterns.get(wanted[1:-1]) if wanted[:1] == "{" else None
                if not (re.fullmatch(pattern, found) if pattern else wanted == found):
                    return index
            return min(len(template), len(link))

        best = max((link.split("/") for link in self._links), key=shared, default=[])
        for index, wanted in enumerate(template):
            pattern = patterns.get(wanted[1:-1]) if wanted[:1] == "{" else None
            if pattern and index < shared(best):
                segments[index] = best[index]
            elif pattern and not re.fullmatch(pattern, segments[index]):
                segments[index] = "1"
        return "/".join(segments) + separator + query

    def _submit(self, request: ServiceRequest) -> dict[str, object]:
        """Return the body that the form for this path would send; without such a form, the request's own."""
        options = request["submit"]
        path = str(request["path"]).partition("?")[0]
        own = request.get("body")
        forms = [form for form in self._forms if unquote(form.action) == unquote(path)]
        if not forms:
            hidden = (control for form in self._forms for control in form.controls)
            token = next((control for control in hidden if CSRF_FIELD.search(control.name)), None)
            if (
                token is None
                or request.get("form", "" if "body" in request else "urlencoded") == ""
            ):
                return {}
            return {
                "body": {**(own or {}), token.name: token.values},
                "form": request.get("form", "urlencoded"),
            }
        form = max(forms, key=lambda form: _suitability(form, options))
        variant = options.get("variant", 0)
        edits = options["fill"] == "all"
        fields: dict[str, Any] = form.fill(variant, everything=options["fill"] != "required")
        for control in form.controls:
            is_text = control.kind in ("text", "textarea", "email", "password")
            typed = _credential(options, control.name, control.kind) if is_text else None
            if typed is not None:
                fields[control.name] = [typed]
            elif is_text and edits and any(control.values) and _FREE_TEXT.search(control.name):
                fields[control.name] = [WORDS[variant] + "2"]  # an unchanged form may write nothing
        if options["fill"] == "merged" and isinstance(own, dict):
            fields |= {name: value for name, value in own.items() if not CSRF_FIELD.search(name)}
        elif options["fill"] == "added" and isinstance(own, dict):
            fields = own | fields
        files = [control.name for control in form.controls if control.kind == "file"]
        encoding = "multipart/form-data" if form.multipart else "urlencoded"
        return {"body": fields, "form": encoding, "files": files}


def _suitability(form: Form, options: Mapping[str, object]) -> tuple[bool, int]:
    """Rank a form for a request: a password form first when logging in, then by number of controls."""
    has_password = any(control.kind == "password" for control in form.controls)
    return has_password and "name" in options, len(form.controls)


def _credential(options: Mapping[str, Any], name: str, kind: str) -> str | None:
    """Return the user's password, email or name for a form field that asks for it, or None."""
    if kind == "password" or PASSWORD_FIELD.search(name):
        return options.get("password")
    if kind == "email" or EMAIL_FIELD.search(name):
        return options.get("email")
    return options.get("name") if USER_FIELD.search(name) else None


def _path_of(base: str, location: str) -> str:
    """Return the path of a possibly relative URL, or `base` if it is invalid."""
    try:
        return urlsplit(urljoin(base, location)).path or "/"
    except ValueError:
        return base


def _read_login(request: ServiceRequest) -> Mapping[str, str] | None:
    """Return where the token of a login request is to be sent, or None for any other request."""
    login = request.get("login")
    if login is True:  # This migrates the inputs of release 0.2.0, which knew only bearer tokens.
        return {"in": "header", "name": "authorization", "prefix": "Bearer "}
    return login if isinstance(login, Mapping) else None


def find_token(content: object, headers: Mapping[str, str]) -> str:
    """Return the access token in the response to a login, or ""."""
    for name in ("authorization", "x-auth-token", "access-token"):
        if headers.get(name):
            return headers[name].split()[-1]
    level = [content]
    while level := [entry for entry in level if isinstance(entry, dict)]:
        for name, value in (pair for entry in level for pair in entry.items()):
            if isinstance(value, str) and value and _TOKEN_FIELD.fullmatch(name):
                return value.removeprefix("Bearer ")
        level = [value for entry in level for value in entry.values()]
    return _guess_token(content)


def _guess_token(content: object) -> str:
    """Return a body that is itself a token, or a field with "token" anywhere in its name, or ""."""
    if isinstance(content, str):
        return content if re.fullmatch(r"[\w.~+/=-]{16,}", content) else ""
    for name, value in content.items() if isinstance(content, dict) else ():
        if isinstance(value, str) and "token" in name.lower():
            if "type" not in name and "refresh" not in name:
                return value
        elif isinstance(value, dict) and (token := _guess_token(value)):
            return token
    return ""
