"""What is known about the operations of one application: which are sent, and how each is best sent."""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

from demi.core.errors import TargetError, UsageError
from demi.importers.api_document import normalize_document
from demi.importers.openapi import resolve
from demi.webapp.requests.login import Authentication, LoginMethod
from demi.webapp.requests.operations import PARAMETER, ApiOperation, Schema, list_operations
from demi.webapp.requests.producers import DESTROYS, Producers, path_shape
from demi.webapp.requests.values import Optionals
from demi.webapp.routes import GUESSED, HAS_PAGES, LEFT_OUT

SMALL_OPERATIONS_MAX = 20
_INFRASTRUCTURE = re.compile(
    r"/(docs|redoc|swagger[\w-]*|openapi|metrics|health\w?|static/\{[^/]*\})(\.\w+)?/?$"
)
_CHANGES_LOGIN = re.compile(r"password|token|session|refresh|deactivat|clos")
_UUID = r"[0-9a-fA-F]{8}(-?[0-9a-fA-F]{4}){3}-?[0-9a-fA-F]{12}"


@dataclass(frozen=True)
class RequestStyle:
    """The choices that an API document leaves open for the requests of one operation."""

    optionals: Optionals = Optionals.ALL
    number_examples: bool = False
    """Numbers are the document's examples, and not the smallest that are allowed."""
    fill: str = ""
    """How the HTML form for this path is filled in (see `Browser`); empty to fetch no page."""
    media_type: str = ""
    """Replaces the operation's own."""
    producer: int | None = 0
    """Which of the possible producers supplies each id; None to rely on existing rows."""
    second_ids: bool = False
    """Ids come from a second request to their producer, as where users cannot follow themselves."""
    login: LoginMethod | None = None
    """Replaces the catalog's choice."""
    fields: Mapping[str, Schema | None] = field(default_factory=dict)
    """Schemas of fields that the application asked for, and None for fields that it refused."""
    file_types: tuple[str, ...] = ()
    """The types of upload that were tried after a text file was refused. The last one is sent."""
    after: tuple[ApiOperation, ...] = ()
    """Operations that must come first, such as filling a basket."""
    before_job_of: ApiOperation | None = None
    """An earlier operation whose background job must not have run yet, as when an order is cancelled."""


class Catalog:
    """The operations of an API document, divided into writers, readers and those that are left out.

    `skip` is a pattern for the names of operations that must not be sent. Raises TargetError if none is left.
    """

    def __init__(
        self,
        document: Mapping[str, Any],
        users: Sequence[tuple[str, str]] = (),
        skip: str = "",
        headers: Mapping[str, str] | None = None,
    ) -> None:
        """Classify the operations of an API document, leaving out those that match the pattern `skip`.
        `users` holds (name, password) pairs. Raises TargetError if nothing can be raced.
        """
        self.document = normalize_document(document)
        self.headers = headers or {}
        self.has_pages = bool(self.document.get(HAS_PAGES))
        self.known = list_operations(self.document)
        self.left_out = {operation.name: "--skip" for operation in _matching(self.known, skip)}
        """The reason for each operation that is not raced."""
        self.left_out |= resolve(self.document, self.document.get(LEFT_OUT))
        allowed = [operation for operation in self.known if operation.name not in self.left_out]
        self.by_name = {operation.name: operation for operation in allowed}
        self.authentication = Authentication(self.document, allowed, users, self.headers)
        self._leave_out_special(allowed)
        raced = [operation for operation in allowed if operation.name not in self.left_out]
        self.writers = [operation for operation in raced if operation.method != "GET"]
        self.readers = [operation for operation in raced if operation.method == "GET"]
        if not raced:
            names = ", ".join(f"{name} ({why})" for name, why in list(self.left_out.items())[:5])
            raise TargetError(
                f"demi found no operation that could be raced; left out: {names or 'none'}",
                remedy="give a document that lists its operations: --api openapi.json",
            )
        self.final_readers = [reader for reader in self.readers if not self.is_page(reader)]
        """The reads at the end of a scenario. Pages are left out: they are large, and tables are compared."""
        self.producers = Producers(self.writers, self.readers)
        self._readers_by_shape = {
            path_shape(entry.path): entry for entry in allowed if entry.method == "GET"
        }
        self.login = next(iter(self.authentication.methods), None)
        """How clients log in. Probing replaces this guess by a method that works."""
        self.api_style = RequestStyle()
        """The first guess for an undocumented API. Probing may find that it needs a page's CSRF token."""
        self.has_tables = False
        """Whether a probe has sent a statement. Otherwise the state is in memory, and statuses must do."""
        self.styles: dict[ApiOperation, RequestStyle] = {}
        """The styles that probing has found to work."""

    @property
    def is_large(self) -> bool:
        """Whether the application keeps its state in tables, and has too many operations to test each
        thoroughly.
        """
        return self.has_tables and len(self.known) > SMALL_OPERATIONS_MAX

    def _leave_out_special(self, operations: Sequence[ApiOperation]) -> None:
        """Exclude the operations that log in or out, or serve documentation or monitoring."""
        written = {operation.resource for operation in operations if operation.method != "GET"}
        for operation in operations:
            if operation in self.authentication.logins:
                self.left_out[operation.name] = "logs in"
            elif operation in self.authentication.logouts:
                self.left_out[operation.name] = "logs out"
            elif _INFRASTRUCTURE.search(operation.path) and operation.resource not in written:
                self.left_out[operation.name] = "documentation or monitoring"

    def leave_out(self, operation: ApiOperation, reason: str) -> None:
        """Send no more requests to an operation."""
        self.left_out[operation.name] = reason
        self.final_readers = [reader for reader in self.final_readers if reader is not operation]

    def style_of(self, operation: ApiOperation) -> RequestStyle:
        """Return the way of building an operation's requests that probing found to work, or else the
        likeliest one.
        """
        known = self.styles.get(operation)
        if known is not None:
            return known
        if operation.method == "GET" or operation.documented:
            return RequestStyle()
        if self.is_page(operation):
            return RequestStyle(fill="all" if operation.method == "POST" else "")
        return self.api_style

    def is_page(self, operation: ApiOperation) -> bool:
        """Return whether an operation is probably a page for browsers."""
        is_api = "json" in operation.media_type or "api" in operation.path.split("/")
        return self.has_pages and not operation.documented and not is_api

    def login_for(self, operation: ApiOperation) -> LoginMethod | None:
        """Return how the sender of a request logs in, or None if it need not."""
        if operation in self.styles and self.styles[operation].login is not None:
            return self.styles[operation].login
        is_public = operation.documented and not operation.secured
        return None if is_public or operation in self.authentication.registrations else self.login

    def has_form(self, operation: ApiOperation) -> bool:
        """Return whether a GET of the same path may return an HTML form for this operation."""
        is_form = not operation.documented or "form" in operation.media_type
        return is_form and path_shape(operation.path) in self._readers_by_shape

    def listing_of(self, producer: ApiOperation) -> ApiOperation | None:
        """Return the GET that lists what an operation creates, if its own response is not documented."""
        if producer.documented or producer.method != "POST":
            return None
        return self._readers_by_shape.get(path_shape(producer.path))

    def pages_before(self, operation: ApiOperation) -> list[ApiOperation]:
        """Return the pages that a user would open before a request: a list with links, then the form."""
        shape = path_shape(operation.path)
        prefixes = [shape[: match.start()] for match in re.finditer("/", shape)] + [shape]
        pages = [
            self._readers_by_shape[prefix]
            for prefix in prefixes
            if prefix in self._readers_by_shape
        ]
        if shape not in self._readers_by_shape and "{}" in shape:
            owner = shape[
                : shape.rindex("{}") + 2
            ]  # the form may be on any page of the same object
            below = (
                self._readers_by_shape.get(f"{owner}/{word}")
                for word in ("details", "edit", "settings")
            )
            pages += filter(None, below)
        if "{}" not in shape:
            return pages[-1:]
        listings = [page for page in pages if page.path.count("{") < operation.path.count("{")]
        return list(dict.fromkeys([*listings[-1:], *pages[-1:]]))

    def link_patterns(self, operation: ApiOperation) -> dict[str, str]:
        """Return, for each path parameter, the pattern of the segments of links that may be its value."""
        schemas = {
            entry["name"]: resolve(self.document, entry.get("schema"))
            for entry in operation.parameters
        }
        patterns = {}
        for match in PARAMETER.finditer(operation.path):
            schema = schemas.get(match[1], {})
            prefix = operation.path[: match.start()]
            is_typed = schema.get("type") == "integer" or schema.get("format") == "uuid"
            if is_typed and not schema.get(GUESSED):
                patterns[match[1]] = r"\d+" if schema.get("type") == "integer" else _UUID
                continue
            below = (
                known.path[len(prefix) :] for known in self.known if known.path.startswith(prefix)
            )
            literals = {re.escape(rest.partition("/")[0]) for rest in below if rest[:1] != "{"}
            patterns[match[1]] = f"(?!({'|'.join(sorted({*literals, 'static'}))})$).+"
        return patterns

    def related(
        self, operations: Sequence[ApiOperation], among: Sequence[ApiOperation]
    ) -> list[ApiOperation]:
        """Return `among`, beginning with the operations on the same resources as `operations`."""
        resources = {operation.resource for operation in operations}
        for operation in operations:
            for name in filter(
                lambda name: self.producers.may_be_identifier(name, "integer"),
                operation.request_fields,
            ):
                resources.update(
                    entry.resource for entry in self.producers.find(name, operation.path)[:1]
                )
        return sorted(among, key=lambda entry: entry.resource not in resources)

    def preparations_for(self, operation: ApiOperation) -> list[ApiOperation]:
        """Return the writers that may change what an operation finds, without logging its user out."""
        usable = [
            writer
            for writer in self.writers
            if writer is not operation
            and writer.method != "DELETE"
            and writer.name not in self.left_out
            if not (DESTROYS.search(writer.path) or _CHANGES_LOGIN.search(writer.path.lower()))
        ]
        return self.related([operation], usable)

    def sources_of_token(self, name: str, consumer: ApiOperation) -> list[ApiOperation]:
        """Return an operation that may hand out the token in a field, such as that of a password reset."""
        posts = [
            writer for writer in self.writers if writer.method == "POST" and writer is not consumer
        ]
        posts = [post for post in posts if name not in post.request_fields and "{" not in post.path]
        found = [post for post in posts if name in post.response_fields]
        found += [
            post
            for post in posts
            if not post.response_fields
            and (
                post.resource == consumer.resource
                or re.search("forgot|recover|invit|token", post.path)
            )
        ]
        return found[:1]


def _matching(operations: Sequence[ApiOperation], pattern: str) -> list[ApiOperation]:
    """Return the operations whose name matches the `--skip` pattern; raise UsageError if it is invalid."""
    try:
        return [
            operation for operation in operations if pattern and re.search(pattern, operation.name)
        ]
    except re.error as error:
        raise UsageError(
            f"--skip {pattern!r} is not a regular expression: {error}",
            remedy="write it as in --skip 'DELETE|/admin'",
        ) from None
