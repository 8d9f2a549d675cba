"""Build the requests of one scenario, each after the requests that it depends on."""

from __future__ import annotations

import json
import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from random import Random
from typing import Any
from urllib.parse import quote

from demi.history.serial import JOB, ServiceRequest
from demi.importers.browser import PASSWORD_FIELD, REDIRECT
from demi.importers.html_forms import PASSWORD, WORDS
from demi.importers.openapi import resolve
from demi.importers.references import path_values
from demi.webapp.requests.catalog import Catalog, RequestStyle
from demi.webapp.requests.encoding import encode_body, encode_query, encode_simple
from demi.webapp.requests.login import LoginMethod, Scheme, is_credential, with_credentials
from demi.webapp.requests.operations import (
    PARAMETER,
    ApiOperation,
    Schema,
    example_of,
    properties_of,
)
from demi.webapp.requests.values import (
    FIRST_PARTY,
    SECOND_PARTY,
    Identifier,
    Optionals,
    ValueGenerator,
    find_schema_error,
    replace_identifiers,
)
from demi.webapp.routes import CSRF_COOKIE

DRAWS = 8
"""Requests that are drawn where one with a certain property is wanted."""
CHAIN_MAX = 3
"""Producers of producers."""
FINAL_READS_MAX = 6
LARGE_FINAL_READS_MAX = 1
"""The reads of a large application are slow, and seldom show more than its tables do."""
RELATED_MAX = 12
"""Operations that are considered for a preparation or for the final reads."""
_IDEMPOTENCY = re.compile(r"idempot")
_NEW_PASSWORD = re.compile(r"new_?pass", re.I)
_OWN_HEADERS = ("accept", "content-type", "content-length", "authorization")


@dataclass(slots=True)
class Draft:
    """A test scenario under construction, which generates requests and collects the setup requests that
    they need.
    """

    catalog: Catalog
    random: Random
    varied: bool = False
    turn: int = 0
    """Selects among producers that are equally likely."""
    setup: list[ServiceRequest] = field(default_factory=list)
    _reuses_guesses: bool = False

    def request(
        self, operation: ApiOperation, user: int = 0, depth: int = 0, distinct: bool = False
    ) -> ServiceRequest:
        """Return a request, and add what must come before it to the setup.

        A `distinct` request does not prefer the document's examples, which would make it equal to others.
        """
        style = self.catalog.style_of(operation)
        method = self.catalog.login_for(operation)
        if method is not None:
            self.log_in(method, user)
        for earlier in style.after if depth < CHAIN_MAX else ():
            self.produce(earlier, 0, depth)
        builder = _RequestBuilder(self, operation, style, depth, distinct)
        request = builder.build(self.catalog.authentication.constant_credentials(method, user))
        if style.before_job_of is not None and not depth:
            self.hold_job(style.before_job_of)
        if user:
            request["user"] = user
        if style.fill:
            self._open_pages(operation, request)
            password = self.catalog.authentication.user(user).password
            request["submit"] = {
                "fill": style.fill,
                "variant": self.random.randrange(2),
                "password": password,
            }
        return request

    def as_other_user(
        self, operation: ApiOperation, request: ServiceRequest, user: int
    ) -> ServiceRequest:
        """Return the same request, sent by another user who has logged in."""
        credentials = self.catalog.authentication.constant_credentials(
            self.catalog.login_for(operation), user
        )
        headers = {**request.get("headers", {}), **credentials["header"]}
        copy = {**request, "user": user, **({"headers": headers} if headers else {})}
        if "submit" in copy:
            self._open_pages(operation, copy)
        return copy

    # ---- logging in

    def log_in(self, method: LoginMethod, user: int) -> None:
        """Add the requests that register a user and log them in, unless the setup has them."""
        authentication = self.catalog.authentication
        placement = dict(authentication.placements[method.placement])
        own = [entry for entry in self.setup if entry.get("user", 0) == user]
        last = method.login or method.register
        for operation in filter(None, (method.register, method.login)):
            is_login = operation is last and method.scheme != Scheme.BASIC
            role = "login" if is_login else "registers"
            if any(role in entry and entry["operation"] == operation.name for entry in own):
                continue
            request = self._credentials_request(operation, method, user)
            self.setup.append({**request, role: placement if is_login else True})

    def _credentials_request(
        self, operation: ApiOperation, method: LoginMethod, number: int
    ) -> dict[str, Any]:
        """Build the request that registers user `number` or logs them in."""
        authentication = self.catalog.authentication
        document = self.catalog.document
        user = authentication.user(number)
        is_login = operation is method.login
        schema = _require_credentials(document, operation.schema, registers=not is_login)
        operation = replace(operation, schema=schema, example=None)
        style = RequestStyle(Optionals.NONE, producer=None)
        # A user is the same in every scenario, so that a backend can keep the state after the login.
        builder = _RequestBuilder(
            Draft(self.catalog, Random(number)), operation, style, CHAIN_MAX, number > 0
        )
        request = builder.build(
            authentication.constant_credentials(replace(method, scheme=Scheme.LOGIN), number)
        )
        by_email = method.by_email and is_login
        if "body" in request:
            request["body"] = with_credentials(
                request["body"], user, by_email, operation.documented
            )
        if is_login and (
            method.scheme == Scheme.CLIENT or (operation.secured and "body" not in request)
        ):
            basic = authentication.basic_header(method, number)
            request["headers"] = {**request.get("headers", {}), "authorization": basic}
        if number:
            request["user"] = number
        if self.catalog.has_form(operation):
            if not operation.documented:  # its query was guessed, and the form says what is sent
                request["path"] = request["path"].partition("?")[0]
            self._add_page({**request, "operation": f"GET {operation.path}"})
            name = user.email if by_email else user.name
            request["submit"] = {
                "fill": "required",
                "name": name,
                "email": user.email,
                "password": user.password,
            }
        return request

    # ---- pages

    def _open_pages(self, operation: ApiOperation, request: ServiceRequest) -> None:
        """Fetch the pages that link to a request's path, and the page with its form."""
        segments = request["path"].partition("?")[0].split("/")
        pages = self.catalog.pages_before(operation)
        user = request.get("user", 0)
        has_landed = any(
            entry["path"] == REDIRECT and entry.get("user", 0) == user for entry in self.setup
        )
        # The GET of an API's path is no page, so its CSRF token must come from the home page.
        needs_home = not pages or "{" in operation.path or not self.catalog.is_page(operation)
        if needs_home and not has_landed:
            start = {key: request[key] for key in ("host", "service", "user") if key in request}
            self._add_page({**start, "operation": "GET /", "path": "/"})
            self._add_page({**start, "operation": "GET (redirect)", "path": REDIRECT})
        for page in pages:
            parts = page.path.split("/")
            path = "/".join(
                segments[index] if "{" in part else part for index, part in enumerate(parts)
            )
            self._add_page({**request, "operation": page.name, "path": path})

    def _add_page(self, like: ServiceRequest) -> None:
        """Add a GET of a request's path to the setup, unless that page was just fetched."""
        kept = {
            key: like[key]
            for key in ("operation", "path", "host", "service", "user", "follow")
            if key in like
        }
        headers = self.catalog.headers
        page = {
            **kept,
            "method": "GET",
            "page": True,
            **({"headers": dict(headers)} if headers else {}),
        }
        if page["path"] == REDIRECT or page not in self.setup[-3:]:
            self.setup.append(page)

    # ---- dependencies

    def produce(self, producer: ApiOperation, nth: int, depth: int) -> int:
        """Return the position in the setup of a producer's n-th request, adding requests as needed."""

        def positions() -> list[int]:
            """Return the positions in the setup of the producer's requests."""
            return [
                index
                for index, entry in enumerate(self.setup)
                if entry["operation"] == producer.name and "page" not in entry
            ]

        while len(known := positions()) <= nth:
            if known and producer.method == "POST":  # the first one may have taken a unique name
                request = self.most_unlike(producer, self.setup[known[0]], depth=depth + 1)
            else:
                request = self.request(producer, depth=depth + 1)
            self.setup.append(request)
            listing = self.catalog.listing_of(producer)
            if listing is not None and "submit" not in request:  # the response may lack the id
                self.setup.append(self.request(listing, depth=depth + 1))
        return known[nth]

    def hold_job(
        self, operation: ApiOperation, request: ServiceRequest | None = None
    ) -> ServiceRequest:
        """Keep the background job of a setup request from running, and return what stands for that job.

        A given `request` is added to the setup. Otherwise the operation's latest one there is used, if any.
        """
        positions = [
            index
            for index, entry in enumerate(self.setup)
            if entry["operation"] == operation.name
            and not {"page", "login", "registers"} & {*entry}
        ]
        if request is not None or not positions:
            self.setup.append(request or self.request(operation, depth=1))
            positions = [len(self.setup) - 1]
        self.setup[positions[-1]] = {**self.setup[positions[-1]], "holds_job": positions[-1]}
        return {"operation": JOB + operation.name, "job": positions[-1]}

    def refer_to_any(
        self, operation: ApiOperation, name: str, default: object, depth: int
    ) -> object:
        """Return a reference to the field `name` of any response, after requests that may have one."""
        guesses = self.catalog.producers.guess(name, operation.path)
        if depth or not guesses or not re.fullmatch(r"\w+", name):
            return default
        sent = {entry["operation"] for entry in self.setup}
        if not (self._reuses_guesses and any(guess.name in sent for guess in guesses)):
            for guess in guesses:
                self.produce(guess, 0, depth)
        return f"$.{name}={default}"

    def most_unlike(
        self, operation: ApiOperation, other: ServiceRequest, user: int = 0, depth: int = 0
    ) -> ServiceRequest:
        """Generate several requests for an operation, and return the one that differs most from `other`."""
        drawn = [self.request(operation, user, depth, distinct=index > 0) for index in range(DRAWS)]
        return max(drawn, key=lambda request: _count_differences(request, other))

    def prepare(self, operation: ApiOperation, request: ServiceRequest) -> None:
        """Add to the setup up to two other writes to the objects that `request` uses, so that it does not
        meet an empty state.
        """
        subjects = _subjects(request)
        done = 0
        others = self.catalog.preparations_for(operation)[:RELATED_MAX]
        for other in self.random.sample(others, len(others)):
            for _ in range(DRAWS if done < 2 else 0):
                before = len(self.setup)
                candidate = self.request(other)
                if subjects & _subjects(candidate):
                    self.setup.append(candidate)
                    done += 1
                    break
                del self.setup[before:]

    def final_reads(
        self, readers: Sequence[ApiOperation], concurrent: Sequence[ServiceRequest]
    ) -> Iterator[ServiceRequest]:
        """Yield GET requests that inspect the state after the concurrent requests, omitting those that
        would need more setup.
        """
        self._reuses_guesses, count, before = True, 0, len(self.setup)
        sent = {
            (name, str(value))
            for request in concurrent
            for fields in (resolve({}, request.get("body")), _path_values(request))
            for name, value in fields.items()
        }
        for reader in readers[:RELATED_MAX]:
            request = self.request(reader)
            usable = len(self.setup) == before
            for _ in range(0 if usable or "{" not in reader.path else DRAWS):
                del self.setup[before:]  # perhaps the concurrent requests create what it reads
                request = self.request(reader, depth=CHAIN_MAX)
                usable = len(self.setup) == before and sent.issuperset(
                    _path_values(request).items()
                )
                if usable:
                    break
            del self.setup[before:]
            if usable:
                yield request
                count += 1
            if count == (LARGE_FINAL_READS_MAX if self.catalog.is_large else FINAL_READS_MAX):
                return


class _RequestBuilder:
    """Builds one request of a draft."""

    def __init__(
        self, draft: Draft, operation: ApiOperation, style: RequestStyle, depth: int, distinct: bool
    ) -> None:
        self._draft = draft
        self._catalog = draft.catalog
        self._operation = operation
        self._style = style
        self._depth = depth
        fields = operation.request_fields
        random = draft.random
        self._swapped = random.random() < 0.5 and any(map(SECOND_PARTY.search, fields))
        # Where the user is one party of a transfer, the other party must be someone else.
        user_sends = self._catalog.login_for(operation) and not any(map(FIRST_PARTY.search, fields))
        sometimes = draft.varied and style.optionals == Optionals.ALL
        self._values = ValueGenerator(
            self._catalog.document,
            random,
            self._is_identifier,
            Optionals.SOME if sometimes else style.optionals,
            varied=draft.varied,
            text_examples=not distinct,
            number_examples=style.number_examples,
            swapped=random.random() < 0.5 and not user_sends,
        )

    def build(self, credentials: Mapping[str, Mapping[str, str]]) -> dict[str, Any]:
        """Return the request with its path, query, headers, cookies and body, using `credentials`."""
        operation = self._operation
        path = self._path()
        query = list[str]()
        headers = dict[str, str]()
        cookies = dict(credentials["cookie"])
        for parameter in operation.parameters:
            name = parameter["name"]
            location = parameter["in"]
            if location == "header" and _IDEMPOTENCY.search(name.lower()):
                headers[name.lower()] = f"once-{self._draft.random.randrange(1000)}"
            elif location == "path" or not self._sends(parameter):
                continue
            elif location == "query":
                query += encode_query(parameter, self._parameter(parameter, name))
            elif location == "cookie":
                cookies[name] = encode_simple(self._parameter(parameter, name))
            elif location == "header" and name.lower() not in _OWN_HEADERS:
                value = self._parameter(parameter, name.lower().replace("-", "_"))
                headers[name.lower()] = encode_simple(value)
        query += [f"{quote(name)}={quote(value)}" for name, value in credentials["query"].items()]
        request: dict[str, object] = {
            "operation": operation.name,
            "method": operation.method,
            "path": path + ("?" + "&".join(query) if query else ""),
        }
        optional = {
            "host": operation.host,
            "service": operation.service,
            "headers": {**headers, **credentials["header"]},
            "cookies": cookies,
            "follow": self._catalog.link_patterns(operation) if self._style.fill else None,
            "csrf": operation.method != "GET" and self._catalog.document.get(CSRF_COOKIE),
        }
        return request | {key: value for key, value in optional.items() if value} | self._body()

    def _sends(self, parameter: Schema) -> bool:
        """Return whether the request includes a parameter.

        Optional parameters of reads are mostly filters, which would hide the rows that matter.
        """
        if self._style.fill in ("all", "required") and not self._operation.documented:
            return False  # the form says what is sent
        if parameter.get("required") is True:
            return True
        if parameter["in"] != "query" or self._operation.method == "GET":
            return False
        if parameter["name"] in self._style.fields:
            return self._style.fields[parameter["name"]] is not None
        optionals = self._values.optionals
        return optionals == Optionals.ALL or (
            optionals == Optionals.SOME and self._draft.random.random() < 0.5
        )

    def _draw_parameter(self, parameter: Schema, name: str) -> object:
        """Generate a value for a parameter from its schema and examples."""
        document = self._catalog.document
        media = resolve(document, next(iter(parameter.get("content", {}).values()), parameter))
        return self._values.draw(media.get("schema", {}), name, example_of(document, media))

    def _parameter(self, parameter: Schema, name: str) -> object:
        """Return a parameter's value: from an OpenAPI link, or generated with references to earlier
        responses.
        """
        linked = self._linked(parameter["name"])
        if linked is not None:
            return linked
        value = replace_identifiers(self._draw_parameter(parameter, name), self._reference)
        return json.dumps(value) if "content" in parameter else value

    def _path(self) -> str:
        """Return the operation's path with its parameters filled in."""
        declared = {
            entry["name"]: entry for entry in self._operation.parameters if entry["in"] == "path"
        }

        def fill(match: re.Match[str]) -> str:
            """Return the text for one path parameter: a reference to an earlier response, or a
            generated value.
            """
            name = match[1]
            parameter = declared.get(name, {"schema": {"type": "integer"}})
            drawn = replace_identifiers(
                self._draw_parameter(parameter, name), lambda found: found.stand_in
            )
            literal = quote(encode_simple(drawn), safe=",@") or "1"
            if "enum" in resolve(self._catalog.document, parameter.get("schema")):
                return literal
            if (linked := self._linked(name)) is not None:
                return str(linked)
            if self._producer(name) is not None:
                return self._reference(Identifier(name, literal))
            if self._style.producer is None:
                return literal
            return str(self._draft.refer_to_any(self._operation, name, literal, self._depth))

        return PARAMETER.sub(fill, self._operation.path)

    def _body(self) -> dict[str, object]:
        """Generate the request's body, and return its `body`, `form` and `files` keys."""
        operation = self._operation
        style = self._style
        document = self._catalog.document
        media_type = style.media_type or operation.media_type
        changed = {name: schema for name, schema in style.fields.items() if schema is not None}
        if not media_type and not changed:
            return {}
        schema = operation.schema or ({} if operation.example else {"type": "object"})
        for _ in range(DRAWS):
            body = self._values.draw(
                schema, "", operation.example if self._values.text_examples else None
            )
            if not operation.documented or not find_schema_error(document, schema, body):
                break
            self._values.optionals = Optionals.SOME
            self._values.varied = True
        if isinstance(body, dict):
            body = {name: value for name, value in body.items() if name not in style.fields}
            body |= {name: self._values.draw(inner, name) for name, inner in changed.items()}
            body |= self._session_fields(body)
        files = [
            name
            for name, inner in properties_of(document, schema).items()
            if re.search('"(binary|contentMediaType)"', json.dumps(inner))
        ]
        body = replace_identifiers(body, self._reference)
        encoded = encode_body(media_type or "application/json", body, files)
        if "files" in encoded and style.file_types:
            encoded["file_type"] = style.file_types[-1]
        return encoded

    def _session_fields(self, body: Mapping[str, object]) -> Iterator[tuple[str, object]]:
        """Yield the fields that only the logged-in user knows: the password, and tokens from responses."""
        for name, value in body.items():
            if (linked := self._linked(name)) is not None:
                yield name, linked
            elif not isinstance(value, str) or self._style.producer is None:
                continue
            elif _NEW_PASSWORD.search(name) and value == PASSWORD:
                yield name, PASSWORD + "2"  # it must differ from the current one
            elif PASSWORD_FIELD.search(name) and self._catalog.login_for(self._operation):
                yield name, self._catalog.authentication.user(0).password
            elif re.fullmatch(r"\w*token|refresh", name, re.I) and "/" not in value:
                for source in self._catalog.sources_of_token(name, self._operation):
                    if self._depth < CHAIN_MAX:
                        self._draft.produce(source, 0, self._depth)
                yield name, f"$.{name}={value}"

    def _producer(self, name: str) -> ApiOperation | None:
        """Return the operation that creates what a field or parameter names, or None."""
        if self._style.producer is None or self._depth >= CHAIN_MAX:
            return None
        found = self._catalog.producers.find(name, self._operation.path, self._draft.turn)
        if not found or found[0] is self._operation:
            return None
        others = [producer for producer in found if producer is not self._operation]
        return others[self._style.producer % len(others)]

    def _is_identifier(self, name: str, json_type: object) -> bool:
        """Return whether a field holds the id of something that another operation can create."""
        return (
            self._catalog.producers.may_be_identifier(name, json_type)
            and self._producer(name) is not None
        )

    def _reference(self, identifier: Identifier) -> str:
        """Add the request that creates an identifier to the setup, and return a reference to its response."""
        producer = self._producer(identifier.name)
        assert producer is not None  # only fields that have one are identifiers
        is_second = (SECOND_PARTY.search(identifier.name) is not None) != self._swapped
        nth = int(is_second != self._style.second_ids)
        position = self._draft.produce(producer, nth, self._depth)
        return f"${position}.{re.sub(r'[^A-Za-z0-9_]', '_', identifier.name)}"

    def _linked(self, name: str) -> object:
        """Return the reference that an OpenAPI link gives for a parameter or field, or None."""
        source_name, expression = self._operation.links.get(name, ("", ""))
        source = self._catalog.by_name.get(source_name)
        if source is None or self._depth >= CHAIN_MAX or self._style.producer != 0:
            return None
        if not expression.startswith("$"):
            return expression
        position = self._draft.produce(source, 0, self._depth)
        if expression.startswith("$response.body#"):
            return f"${{{position}#{expression.partition('#')[2]}}}"
        return f"${position}.{re.split(r'[^A-Za-z0-9_]', expression)[-1] or 'id'}"


def _require_credentials(document: Schema, schema: object, registers: bool, depth: int = 2) -> Any:
    """Return the schema of a login or registration in which the fields for credentials are required."""
    properties = properties_of(document, schema)
    if not properties or not depth:
        return schema
    nested = {
        name: _require_credentials(document, inner, registers, depth - 1)
        for name, inner in properties.items()
    }
    nested = {name: inner for name, inner in nested.items() if inner is not properties[name]}
    wanted = [name for name in properties if is_credential(name) and name != "id"] + list(nested)
    if not wanted:
        return schema
    is_nameless = all(PASSWORD_FIELD.search(name) for name in wanted)
    if (
        registers
        and is_nameless
        and resolve(document, schema).get("additionalProperties") is not False
    ):
        wanted.append("id")  # an account that has nothing but a password is known by its id
    return {"allOf": [schema, {"properties": nested, "required": wanted}]}


def _count_differences(first: ServiceRequest, second: ServiceRequest) -> int:
    """Count the paths, forms and body fields in which two requests differ."""
    count = sum(first.get(key) != second.get(key) for key in ("path", "submit"))
    match first.get("body"), second.get("body"):
        case dict() as left, dict() as right:
            count += sum(left[name] != right[name] for name in left.keys() & right.keys())
    return int(count)


def _subjects(request: ServiceRequest) -> set[str]:
    """Return what a request is about: the responses that it refers to, and the sample words in it."""
    text = json.dumps([request["path"], request.get("body")])
    return set(re.findall(rf"\$\{{?\d+(?=[.#])|\$\.\w+|\b(?:{'|'.join(WORDS)})\b", text))


def _path_values(request: ServiceRequest) -> dict[str, str]:
    """Return the values of a request's path parameters, by name."""
    return path_values(request["operation"].partition(" ")[2], request["path"])
