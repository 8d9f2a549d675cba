"""Guess which operation creates the thing that a parameter or field names.

Few documents have links, so the guess rests on paths and on the names of fields.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence

from demi.importers.references import NAMED
from demi.webapp.requests.operations import PARAMETER, ApiOperation

GUESSES_MAX = 3
"""Operations that are all sent when any of them may create what a path names."""
PARTY = re.compile(
    r"^(from|to|src|dst|source|dest|destination|target|sender|receiver|recipient|payer|payee)$"
)
"""A number in a field of such a name is an id."""
CREATES = re.compile(r"create|new|add|open|s$")
"""Matches the last segment of a path that creates something."""
DESTROYS = re.compile(r"reset|clear|delete|remove|purge|shutdown")
_BARE_IDS = ("id", "_id", "uuid", "pk")
_FOREIGN_KEY = re.compile(r"_id$|[a-z]I[dD]$")


def path_shape(path: str) -> str:
    """Return a path without the names of its parameters and without a final slash."""
    return PARAMETER.sub("{}", path).rstrip("/")


class Producers:
    """Finds the producers in an API document: the operations that create what another request needs."""

    def __init__(self, writers: Sequence[ApiOperation], readers: Sequence[ApiOperation]) -> None:
        self._writers = writers
        self._paths = [operation.path for operation in (*writers, *readers)]
        self._posts = [operation for operation in writers if operation.method == "POST"]
        self._shapes = {operation: path_shape(operation.path) for operation in self._posts}
        top_level = [post for post in self._posts if "{" not in post.path]
        self._top_level = sorted(top_level, key=_creation_rank)
        self._lists = [operation for operation in readers if "{" not in operation.path]
        plurals = (post.last_segment.lower() for post in self._posts)
        self._nouns = frozenset(word.removesuffix("s") for word in plurals if word.endswith("s"))
        self._found: dict[tuple[str, str, int], list[ApiOperation]] = {}

    def may_be_identifier(self, name: str, json_type: object) -> bool:
        """Return whether a body field with this name and type could refer to a created object."""
        if json_type in ("integer", "string") and NAMED.search(name):
            return True
        last_word = re.split(r"_|(?=[A-Z])", name)[-1].lower()
        return json_type == "integer" and (
            PARTY.search(name) is not None or last_word in self._nouns
        )

    def find(self, name: str, path: str, turn: int = 0) -> list[ApiOperation]:
        """Return the operations that may supply a value for a request to `path`, the likeliest first.

        Operations that are equally likely take turns.
        """
        if (name, path, turn) not in self._found:
            self._found[name, path, turn] = list(dict.fromkeys(self._search(name, path, turn)))
        return self._found[name, path, turn]

    def _search(self, name: str, path: str, turn: int) -> list[ApiOperation]:
        """Find the operations that may create the value for `name`, by path, name and fields."""
        in_path = "{" + name in path
        collection = path.partition("{" + name)[0].rstrip("/") if in_path else ""
        shape = path_shape(collection)
        found = [post for post in self._posts if in_path and self._shapes[post] == shape]
        words = [
            word for word in re.split(r"_|(?=[A-Z])", re.sub(NAMED, "", name)) if len(word) > 2
        ]
        if collection and not words:
            words = [collection.rsplit("/", 1)[-1]]
        elif not words:  # the `code` of a coupon, or `/wallets/operation?id=`
            found += self._by_field(name, path, turn)
            found += [post for post in self._posts if path.startswith(post.path.rstrip("/") + "/")]
        for word in reversed(words):  # `source_account` is an account
            stem = word.lower()[:4]
            found += [
                post for post in self._top_level if post.last_segment.lower().startswith(stem)
            ]
            found += [post for post in self._top_level if stem in post.path.lower()]
            found += [
                post
                for post in self._posts
                if _creates_below(post, stem) and "{" + name not in post.path and post.path != path
            ]
            found += [listing for listing in self._lists if stem in listing.path.lower()]
        if not found and PARTY.search(name):
            guesses = [post for post in self.guess("id", path) if post.request_fields]
            found = guesses and [guesses[turn % len(guesses)]]
        if in_path and (not found or (found[0].method == "GET" and not NAMED.search(name))):
            by_field = self._by_field(name, path, turn)
            sibling = [] if found or by_field else self._sibling(path)
            found = [*by_field, *(sibling or self._ancestors(name, path)), *found]
        return found or self._sibling(path)

    def guess(self, name: str, path: str) -> list[ApiOperation]:
        """Return top-level POSTs that might create the value `name` for `path`, as a fallback when no
        producer is evident.
        """
        found = [
            post
            for post in self._top_level
            if (not post.response_fields or name in post.response_fields)
            and not DESTROYS.search(post.path.lower())
            and post.path != path
        ]
        return found[:GUESSES_MAX]

    def _by_field(self, name: str, path: str, turn: int) -> list[ApiOperation]:
        """Return at most one POST operation that probably creates values for the parameter `name`,
        because its body or response has a field of that name which is not a foreign key.

        Among equally likely ones, that at `path` is preferred, and otherwise `turn` rotates through them.
        """
        if name in _BARE_IDS:
            return []
        found = [
            post
            for post in self._posts
            if "{" + name not in post.path
            and name in (*post.request_fields, *post.response_fields)
            and not (name in post.request_fields and _FOREIGN_KEY.search(name))
        ]
        collections = {known.partition("/{" + name)[0] for known in self._paths} if found else set()

        def rank(post: ApiOperation) -> tuple[bool, int, int]:
            """Rank how likely a POST creates the resource that the field names; lower is likelier.

            A key is the first field of its own resource, and a later one of other resources.
            """
            fields = post.request_fields or post.response_fields
            position = fields.index(name) if name in fields else 0
            return post.path not in collections, post.path.count("{"), position

        best = min(map(rank, found), default=None)
        found = [post for post in found if rank(post) == best]
        found = [post for post in found if post.path == path] or found
        return found and [found[turn % len(found)]]

    def _ancestors(self, name: str, path: str) -> Iterator[ApiOperation]:
        """Yield operations whose path begins this one: `/users/{name}` for `/users/{name}/follow`."""
        before, _, after = path.partition("{" + name)
        own = f"{before}{{{name}{after.partition('}')[0]}}}"
        for method in ("POST", "PUT"):
            yield from (
                entry for entry in self._writers if (entry.method, entry.path) == (method, own)
            )
        above = [post for post in self._posts if before.startswith(post.path.rstrip("/") + "/")]
        above = [post for post in above if "{" not in before[len(post.path) :]]
        yield from sorted(above, key=lambda post: -len(post.path))

    def _sibling(self, path: str) -> list[ApiOperation]:
        """Return `/wallets/create` for `/wallets/get/{id}` and `/wallets/change?id=`."""
        parent, _, last = path.partition("{")[0].rstrip("/").rpartition("/")
        if re.search(r"(^|/)(api|v\d+|)$", parent):
            return []
        siblings = [
            post
            for post in self._posts
            if post.path.rpartition("/")[0] == parent and post.last_segment != last
        ]
        return sorted(siblings, key=_creation_rank)[:1]


def _creation_rank(post: ApiOperation) -> tuple[bool, bool]:
    """Return the sort key that puts POSTs that look like creation first, and destructive ones last."""
    return DESTROYS.search(post.path.lower()) is not None, CREATES.search(post.last_segment) is None


def _creates_below(post: ApiOperation, stem: str) -> bool:
    """Return whether an operation creates things below a parent, like `POST /projects/{id}/checks`."""
    tail = post.path.lower().rpartition("}")[2] if "{" in post.path else ""
    return stem in tail and CREATES.search(post.last_segment) is not None
