"""What clients of a service ask, so that their requests meet: from an OpenAPI document.

A race needs two requests about the same thing, so few different values do better than many,
and ids come from earlier answers.  `$0.item_id` in a path or a body stands for what the answer to the first
request has by that name; `$.code=ann` for what any of them has, and for `ann` where none does.

A plan is a number: each two requests that change something come twice, as they are and after other requests
about the same things, since an account that nobody has paid into has nothing to lose.  A request beside
itself comes first, then those about one kind of thing, then the others; then all again with other values, and
at last with a third request.
Not here: the document of an application that has none (`routes.py`), sending (`conversation.py`).
"""

from __future__ import annotations

import json
import re
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass
from random import Random
from typing import Any

from demi.core.errors import TargetError
from demi.history.serial import Scenario, ServiceRequest
from demi.importers.http_session import NAMED, path_values
from demi.importers.openapi import at_reference, base_of
from demi.webapp.routes import HOST

METHODS = ("post", "put", "patch", "delete", "get")
READS_MAX = 6  # at the end of a run; tables are compared as well
DEPTH_MAX = 5  # of tables in tables of a body
MAKERS_MAX = 3  # requests of which any may make what a path names, as no document says which
ANY_ID = ("id", "_id", "uuid", "pk")  # names that do not say of what
SAME, BY_TWO = "same", "same, by two users"
DRAWS = 8  # of the second request, of which the one that differs most is taken
WORDS = ("ann", "bob")
PASSWORD = "Secret-1-pass"
_ABOUT_LOGIN = re.compile(
    r"log-?(in|out)|sign-?(in|out)|token|forgot|reset|verif|password|refresh|csrf"
)
_LOGIN = re.compile(r"log-?in|sign-?in|token|session|auth")
_SECOND = re.compile(r"^(to|target|dst|dest|receiv|recip|second|other|payee|new)|_to(_|$)")
_FIRST = re.compile(r"^(from|sourc|src|send|first|payer|origin|debit|old)|^by(_|$)")
_AN_END = re.compile(
    r"^(from|to|src|dst|source|dest|destination|target|sender|receiver|recipient|payer|payee)$"
)  # in a body, a number by such a name is the id of a thing
_LATER = re.compile(r"(^|_)(to|end|ends|until|finish|out|due|return|stop|expir)")
_OTHERS_ID = re.compile(r"_id$|[a-z]I[dD]$")  # in a body it is that of a thing that exists
_ONCE = re.compile(r"idempot")  # a header that no two requests share, but one that is sent again
_MAKES = re.compile(r"create|new|add|open|s$")  # the last word of a path that makes something
_ENDS = re.compile(r"reset|clear|delete|remove|purge|shutdown")
_PAGES = re.compile(r"/(docs|openapi|redoc|static|swagger|metrics|health)")


@dataclass(frozen=True, slots=True)
class ApiOperation:
    """One method of one path.  kind, schema: of the body, "" and None without one.

    secured: it asks who the client is.  parameters: tables with `name`, `in`, `schema`, `required`.
    asks, gives: the fields of its body, and of its answer as far as the document has them.
    host: the name of the server that it has to be sent to, "" for any.
    """

    method: str
    path: str
    parameters: tuple[Mapping[str, Any], ...] = ()
    kind: str = ""
    schema: Any = None
    secured: bool = False
    answers: bool = True  # the document says what its answer has
    asks: tuple[str, ...] = ()
    gives: tuple[str, ...] = ()
    host: str = ""

    @property
    def name(self) -> str:
        return f"{self.method} {self.path}"

    @property
    def thing(self) -> str:
        """What it is about: the first word of its path."""
        words = self.path.strip("/").split("/")
        return next((one for one in words if not re.fullmatch(r"api|v\d+|\{.*|", one)), "")

    @property
    def last(self) -> str:
        """The last word of its path."""
        return next((one for one in reversed(self.path.split("/")) if one and "{" not in one), "")


def operations(document: Mapping[str, Any]) -> list[ApiOperation]:
    """What the document offers, in its order, each path with that of the server before it.

    Raises TargetError for one without paths.
    """
    paths = document.get("paths")
    if not isinstance(paths, Mapping):
        raise TargetError("the document has no 'paths'", remedy="give an OpenAPI 3 document")
    found, base = [], base_of(document, usual=True)
    for path, content in paths.items():
        item = _table(document, content)
        found += [_operation(document, base + path, one, item) for one in METHODS if one in item]
    return found


def _operation(
    document: Mapping[str, Any], path: str, method: str, item: Mapping[str, Any]
) -> ApiOperation:
    spec = _table(document, item[method])
    given = [*(item.get("parameters") or ()), *(spec.get("parameters") or ())]
    kinds = _table(document, _table(document, spec.get("requestBody")).get("content"))
    kind = next((one for one in kinds if "json" in one), next(iter(kinds), ""))
    schema = _table(document, kinds[kind]).get("schema") or {} if kind else None
    told = _table(document, spec.get("responses"))
    contents = [
        _table(document, _table(document, one).get("content"))
        for status, one in told.items()
        if str(status).startswith("2")
    ]
    gives = [_table(document, one).get("schema") for each in contents for one in each.values()]
    return ApiOperation(
        method.upper(),
        path,
        tuple(_table(document, one) for one in given),
        kind,
        schema,
        bool(spec.get("security", document.get("security"))),
        "responses" in spec,
        tuple(_field_names(document, schema)),
        tuple(name for one in gives for name in _field_names(document, one, inside=True)),
        str(spec.get(HOST, "")),
    )


def _field_names(document: Mapping[str, Any], schema: Any, inside: bool = False) -> Iterator[str]:
    """The fields of a table.  inside: and of the tables in it."""
    schema = _table(document, schema)
    for part in (schema, *(_table(document, one) for one in schema.get("allOf") or ())):
        fields = _table(document, part.get("properties"))
        yield from fields
        for one in fields.values() if inside else ():
            yield from _field_names(document, one)


def _table(document: Mapping[str, Any], value: Any) -> Mapping[str, Any]:
    """The table itself, or that which its `$ref` names; an empty one for anything else."""
    for _ in range(DEPTH_MAX):
        if not isinstance(value, Mapping) or "$ref" not in value:
            break
        value = at_reference(document, str(value["$ref"]))
    return value if isinstance(value, Mapping) else {}


# ---- values

_FORMATS = {
    "email": "{word}@example.com", "date": "2030-01-0{n}", "date-time": "2030-01-0{n}T10:00:00",
    "time": "10:0{n}:00", "uri": "http://example.com/{word}", "ipv4": "10.0.0.{n}",
    "uuid": "00000000-0000-4000-8000-00000000000{n}", "password": PASSWORD, "binary": "{word}",
    "duration": "PT{n}H",
}  # fmt: skip
_BY_NAME = {  # of a text without a format: part of its field's name -> form
    "email": "{word}@example.com", "mail": "{word}@example.com", "url": "http://example.com/{word}",
    "link": "http://example.com/{word}", "password": PASSWORD, "date": "2030-01-0{n}", "time": "1{n}:00",
    "phone": "+4930123456{n}", "isbn": "978014044913{n}", "currency": "EUR",
}  # fmt: skip
_FITTING = ("1" * 10, "A1", "10:00", "2030-01-01", "abcdef12", "ABC", "Ann", "+49301234567", "1")
"""Texts that are tried where a pattern refuses the usual one."""

Known = Callable[[str], str | None]
"""The reference to an id by the name of its field; None where no request makes such a thing."""


class _Values:
    """Small values that a schema allows, drawn from few.

    varied: numbers are not all the smallest.  things: what requests make, by whose names numbers are ids.
    sends: the first user is one end of what is asked, so the other end is somebody else.
    """

    def __init__(
        self, document: Mapping[str, Any], random: Random, known: Known, varied: bool,
        things: Collection[str], sends: bool,
    ) -> None:  # fmt: skip
        self._document, self._random, self._known = document, random, known
        self._varied, self._things = varied, things
        self._swapped = random.random() < 0.5 and not sends

    def draw(self, schema: Any, name: str, depth: int = 0) -> Any:
        """A value for a field of that name."""
        schema, random = _table(self._document, schema), self._random
        name = schema.get("x-id", name)  # a row of another table
        for joined in ("anyOf", "oneOf"):
            parts = schema.get(joined)
            if parts:
                real = [one for one in parts if _table(self._document, one).get("type") != "null"]
                return self.draw((real or parts)[0], name, depth)
        if schema.get("allOf"):
            made = [self.draw(one, name, depth) for one in schema["allOf"]]
            tables = [one for one in made if isinstance(one, dict)]
            return {key: value for one in tables for key, value in one.items()} or made[0]
        if "const" in schema:
            return schema["const"]
        if schema.get("enum"):
            return random.choice(schema["enum"][:3])
        kind = schema.get("type")
        if isinstance(kind, list):
            kind = next((one for one in kind if one != "null"), "null")
        if kind == "object" or "properties" in schema:
            return self._fields(schema, depth)
        if kind == "array":
            inside = schema.get("items", {})
            return [self.draw(inside, name, depth + 1)] if depth < DEPTH_MAX else []
        if (kind in ("integer", "string", None) and NAMED.search(name)) or (
            kind == "integer" and (_AN_END.search(name) or _last_word(name) in self._things)
        ):
            found = self._known(name)
            if found is not None:
                return found
        if kind in ("integer", "number"):
            return self._number(schema, name)
        return random.random() < 0.5 if kind == "boolean" else self._text(schema, name)

    def _fields(self, schema: Mapping[str, Any], depth: int) -> dict[str, Any]:
        """What is required, numbers that are 0 without it (of nothing, nobody can have one), most others."""
        fields = _table(self._document, schema.get("properties"))
        needed = {*(schema.get("required") or ())}
        defaults = {name: _table({}, one).get("default") for name, one in fields.items()}
        needed |= {name for name, one in defaults.items() if str(one) in ("0", "0.0")}
        return {
            name: self.draw(one, name, depth + 1)
            for name, one in fields.items()
            if depth < DEPTH_MAX and (name in needed or self._random.random() < 0.6)
        }

    def _number(self, schema: Mapping[str, Any], name: str) -> int | float:
        """Of what there is little, two cannot both have it."""
        if NAMED.search(name):
            return self._random.choice((1, 1, 1, 2))
        over, under = schema.get("exclusiveMinimum"), schema.get("exclusiveMaximum")
        low = schema.get("minimum", over + 1 if isinstance(over, int | float) else 1)
        high = schema.get("maximum", under - 1 if isinstance(under, int | float) else low + 99)
        if low == 0 and high >= 1:  # of nothing, not even one can have it
            low = 1
        shown = [one for one in schema.get("examples") or () if isinstance(one, int | float)]
        more = (low, low, low + 1, 10, 100, *shown) if self._varied else (low,)
        picked: int | float = self._random.choice([one for one in more if one <= high] or [low])
        return int(picked) if picked == int(picked) else picked

    def _text(self, schema: Mapping[str, Any], name: str) -> str:
        n, lower = 1 + self._random.randrange(2), name.lower()
        if _FIRST.search(lower) or _SECOND.search(lower):  # two ends are not the same
            n = 1 + (self._swapped != (_SECOND.search(lower) is not None))
        form = _FORMATS.get(schema.get("format", ""))
        if form is None:
            form = next((one for part, one in _BY_NAME.items() if part in lower), "{word}")
        if "2030" in form:  # what ends does so after it began
            n = 2 if _LATER.search(lower) else 1
        made = form.format(word=WORDS[n - 1], n=n)
        if schema.get("pattern") and not _fits(schema["pattern"], made):
            made = next((one for one in _FITTING if _fits(schema["pattern"], one)), made)
        longest = schema.get("maxLength", 100)
        return str(made + "x" * (schema.get("minLength", 0) - len(made)))[:longest]


def _fits(pattern: str, text: str) -> bool:
    try:
        return re.search(pattern, text) is not None
    except re.error:  # that of another language
        return True


# ---- plans


def users_of(text: str) -> list[tuple[str, str]]:
    """`ann:secret`, or several of them with blanks between."""
    each = re.split(r"\s+(?=[^\s:]+:)", text.strip()) if text.strip() else []
    return [(one.partition(":")[0], one.partition(":")[2]) for one in each]


class Planner:
    """What clients ask, by number.

    document: OpenAPI 3.  users: names and passwords of those that exist; the first prepares things for the
    others.  skip: what no client asks, as a pattern that `POST /items/{id}` is searched for.
    Raises TargetError where no request changes anything.
    """

    def __init__(
        self, document: Mapping[str, Any], *, users: Sequence[tuple[str, str]] = (), skip: str = ""
    ) -> None:
        self._document, self._users = document, users
        every = [one for one in operations(document) if not (skip and re.search(skip, one.name))]
        self.operations = every
        self._login, self._register = _entrance(document, every)
        entrance = (self._login, self._register if self._login is not None else None)
        self.changes = [
            one
            for one in every
            if one.method != "GET"
            and one not in entrance
            and not _ABOUT_LOGIN.search(one.path.lower())
        ]
        self.reads = [
            one
            for one in every
            if one.method == "GET"
            and not re.search(_PAGES, one.path)
            and not _ABOUT_LOGIN.search(one.path.lower())
        ]
        if self._register is not None and self._register not in self.changes:
            self.changes.append(self._register)
        if not self.changes:
            asked = ", ".join(one.name for one in every[:5]) or "none"
            raise TargetError(
                f"no request changes anything, so none can disturb another; known: {asked}",
                remedy="give a document that has the others: --api openapi.json",
            )
        self._pairs = list(self._each_two())
        made = [one.last.lower() for one in self.changes if one.method == "POST"]
        self.things = frozenset(one.removesuffix("s") for one in made if one.endswith("s"))

    @property
    def pairs(self) -> int:
        """How many different pairs there are; twice as many plans use no values but the first."""
        return len(self._pairs)

    def asks_who(self, one: ApiOperation) -> bool:
        """Is it for users who have logged in?"""
        return self._login is not None and (one.secured or not one.answers)

    def _each_two(self) -> Iterator[tuple[ApiOperation, ApiOperation, str]]:
        """Two operations, and whether both requests are the same: SAME, BY_TWO or ""."""
        counted = [one for one in self.reads if "{" in one.path]  # which may count who looks
        yield from ((one, one, SAME) for one in (*self.changes, *counted))
        if len(self._users) > 1 or (self._register is not None and not self._users):
            yield from ((one, one, BY_TWO) for one in self.changes if self.asks_who(one))
        yield from ((one, one, "") for one in self.changes if one.schema is not None)
        others = [
            (one, other, "")
            for at, one in enumerate(self.changes)
            for other in (*self.changes[at + 1 :], *self.reads)
        ]
        yield from sorted(others, key=lambda pair: pair[0].thing != pair[1].thing)

    def alone(self) -> Iterator[tuple[ApiOperation, Iterator[Scenario]]]:
        """Each request that changes something, and programs in which nobody else is there."""
        for at, one in enumerate(self.changes):
            plans = map(
                self.plan, (2 * at, 2 * at + 1, 2 * (at + self.pairs), 2 * (at + self.pairs) + 1)
            )
            yield one, (Scenario(plan.first, plan.at_once[:1]) for plan in plans)

    def plan(self, number: int, draws: int = 0) -> Scenario:
        """The program of a number, which is the same each time.  draws: for other values in the same plan."""
        turn, at = divmod(number // 2, len(self._pairs))
        draft = _Draft(self, Random(f"{draws}/{number}"), turn > 0, number % 2 + turn)
        one, other, same = self._pairs[at]
        who = 0, 0
        if self._login is not None and (self.asks_who(one) or other.secured):
            if same == BY_TWO:
                who = 0, 1
            elif len(self._users) > 1 and number % 2:
                who = 1, 1
            named = any(_AN_END.search(name) for name in (*one.asks, *other.asks))
            people = 1 + max(*who, int(named and len(self._users) != 1))  # `to` may be a user, too
            for user in range(people):
                draft.log_in(self._register, self._login, self._users, user)
        at_once = [draft.request(one)]
        if number % 2:
            draft.prepare(at_once[0])
        if same:
            at_once.append(at_once[0])
        else:
            drawn = [draft.request(other) for _ in range(DRAWS if one is other else 1)]
            at_once.append(max(drawn, key=lambda request: _unlike(request, at_once[0])))
        if turn > 1:
            at_once.append(draft.request(draft.random.choice((one, other))))
        first, then = tuple(draft.first), tuple(draft.looks(self.reads, at_once))
        for nth, user in enumerate(who):
            at_once[nth] = {**at_once[nth], "user": user} if user else at_once[nth]
        return Scenario(first, tuple(at_once), then)

    def maker(self, name: str, path: str, turn: int = 0) -> ApiOperation | None:
        """The request whose answer has an id of that name, which is needed in that path.

        turn: where several say such a name and none is likelier, each has its turn.
        """
        inside = "{" + name in path
        before = path.partition("{" + name)[0].rstrip("/") if inside else ""
        posts = [one for one in self.changes if one.method == "POST"]
        found = [one for one in posts if inside and one.path.rstrip("/") == before]
        words = [one for one in re.split(r"_|(?=[A-Z])", re.sub(NAMED, "", name)) if len(one) > 2]
        if before and not words:
            words = [before.rsplit("/", 1)[-1]]
        elif (
            not words
        ):  # the `code` of a coupon; `/wallets/operation?id=` is about what `/wallets` makes
            found += self._sayers(name, turn, path)
            found += [one for one in posts if path.startswith(one.path.rstrip("/") + "/")]
        for word in reversed(words):  # of `source_account` it is the account
            stem = word.lower()[:4]
            free = [one for one in posts if "{" not in one.path]
            found += [one for one in free if one.last.lower().startswith(stem)]
            found += [one for one in free if stem in one.path.lower()]
            lists = [one for one in self.reads if "{" not in one.path]
            found += [one for one in lists if stem in one.path.lower()]
        if not found and _AN_END.search(name):  # it says no word of what it is the end of
            makers = [one for one in self.likely_makers("id", path) if one.asks]
            found = makers and [makers[turn % len(makers)]]
        if inside and (not found or (found[0].method == "GET" and not NAMED.search(name))):
            said = self._sayers(name, turn, path)
            near = None if found or said else self._beside(posts, path)
            found = [*said, *([near] if near else self._above(name, path)), *found]
        return found[0] if found else self._beside(posts, path)

    def _sayers(self, name: str, turn: int, path: str) -> list[ApiOperation]:
        """The request that says a field of that name, of several the one that makes such things.

        path: of the request that needs it; if it is one of them, it makes a thing of its own.
        """
        if name in ANY_ID:
            return []
        elements = {one.path.partition("/{" + name)[0] for one in self.operations}

        def place(one: ApiOperation) -> tuple[bool, int, int]:
            """A key is the first field of its own thing, which needs no other, and a later one of others."""
            fields = one.asks or one.gives
            first = fields.index(name) if name in fields else 0
            return one.path not in elements, one.path.count("{"), first

        found = [
            one
            for one in self.changes
            if one.method == "POST"
            and "{" + name not in one.path
            and name in (*one.asks, *one.gives)
            and not (name in one.asks and _OTHERS_ID.search(name))
        ]
        best = min(map(place, found), default=None)
        found = [one for one in found if place(one) == best]
        found = [one for one in found if one.path == path] or found
        return found and [found[turn % len(found)]]

    def _above(self, name: str, path: str) -> Iterator[ApiOperation]:
        """Requests whose path is the beginning of that path."""
        before, _, after = path.partition("{" + name)
        here = f"{before}{{{name}{after.partition('}')[0]}}}"
        for method in ("POST", "PUT"):  # `/users/{name}` makes what `/users/{name}/follow` needs
            yield from (one for one in self.changes if (one.method, one.path) == (method, here))
        posts = [one for one in self.changes if one.method == "POST"]
        above = [one for one in posts if before.startswith(one.path.rstrip("/") + "/")]
        above = [one for one in above if "{" not in before[len(one.path) :]]
        yield from sorted(above, key=lambda one: -len(one.path))  # `/coupons/redeem/{code}`

    def likely_makers(self, name: str, path: str) -> list[ApiOperation]:
        """Requests that may make what a path needs, as far as the document tells."""
        found = [
            one
            for one in self.changes
            if one.method == "POST"
            and (not one.gives or name in one.gives)
            and not ("{" in one.path or _ENDS.search(one.path.lower()))
            and one.path != path
        ]
        return sorted(found, key=lambda one: _MAKES.search(one.last) is None)[:MAKERS_MAX]

    def _beside(self, posts: Sequence[ApiOperation], path: str) -> ApiOperation | None:
        """`/wallets/get/{id}` and `/wallets/change?id=` are about what `/wallets/create` makes."""
        above, _, word = path.partition("{")[0].rstrip("/").rpartition("/")
        near = [one for one in posts if one.path.rpartition("/")[0] == above and one.last != word]
        near.sort(key=lambda one: _MAKES.search(one.last) is None)
        return near[0] if near and not re.search(r"(^|/)(api|v\d+|)$", above) else None


def _entrance(
    document: Mapping[str, Any], every: Sequence[ApiOperation]
) -> tuple[ApiOperation | None, ApiOperation | None]:
    """Where a user logs in, and where one registers: both take a password."""
    posts = [one for one in every if one.method == "POST" and "password" in json.dumps(one.asks)]
    ways = _table(document, _table(document, document.get("components")).get("securitySchemes"))
    urls = re.findall(r'"tokenUrl": "([^"]*)"', json.dumps(ways, default=str))
    logins = [
        one
        for one in posts
        if any(one.path.strip("/").endswith(url.strip("/.")) for url in urls if url)
    ]
    logins += [
        one
        for one in posts
        if _LOGIN.search(one.last.lower()) and not re.search("out|refresh", one.last)
    ]
    login = logins[0] if logins else None
    registers = [
        one
        for one in posts
        if one not in logins and not one.secured and not _ABOUT_LOGIN.search(one.path.lower())
    ]
    return login, registers[0] if registers else None


def _last_word(name: str) -> str:
    """`account` of `from_account` and of `toAccount`."""
    return re.split(r"_|(?=[A-Z])", name)[-1].lower()


def _unlike(one: ServiceRequest, other: ServiceRequest) -> int:
    """In how many fields two requests differ."""
    differ = int(one["path"] != other["path"])
    match one.get("body"), other.get("body"):
        case dict() as a, dict() as b:
            differ += sum(a[name] != b[name] for name in a.keys() & b.keys())
    return differ


class _Draft:
    """A program that is being drawn.  first: what makes the things that are asked about.

    turn: of `Planner.maker`.
    """

    def __init__(self, planner: Planner, random: Random, varied: bool, turn: int) -> None:
        self._planner, self.random, self._varied, self._turn = planner, random, varied, turn
        self._document = planner._document
        self.first: list[ServiceRequest] = []
        self._whole = False  # one of several that may make a thing is enough

    def request(self, one: ApiOperation, depth: int = 0) -> ServiceRequest:
        """A request; what it needs is put into `first`."""
        swapped = self.random.random() < 0.5  # which of two things comes first

        def known(name: str) -> str | None:
            maker = self._planner.maker(name, one.path, self._turn)
            if maker is None or maker is one or depth > 2:
                return None
            second = (_SECOND.search(name) is not None) != (
                swapped and _has_two(self._document, one)
            )
            return f"${self._made(maker, int(second), depth)}.{name}"

        sends = self._planner.asks_who(one) and not any(map(_FIRST.search, one.asks))
        values = _Values(
            self._document, self.random, known, self._varied, self._planner.things, sends
        )
        path, query, headers = one.path, {}, dict[str, str]()
        for given in one.parameters:
            name, where = str(given.get("name", "")), given.get("in")
            if where == "path":
                drawn = known(name)
                if drawn is None:
                    drawn = self._any(one, name, values.draw(given.get("schema"), name), depth)
                path = _put(path, name, drawn)
            elif where == "query" and given.get("required"):
                query[name] = values.draw(given.get("schema"), name)
            elif where == "header" and _ONCE.search(name.lower()):
                headers[name.lower()] = f"once-{self.random.randrange(1000)}"
            elif where == "header" and given.get("required"):
                field = name.lower().replace("-", "_")  # `X-User-Id` names a user
                headers[name.lower()] = str(values.draw(given.get("schema"), field))
        for name in re.findall(r"\{([^{}:]+)[^{}]*\}", path):  # which the document does not explain
            path = _put(path, name, known(name) or self._any(one, name, 1, depth))
        if query:
            path += "?" + "&".join(f"{name}={value}" for name, value in query.items())
        made: dict[str, Any] = {"operation": one.name, "method": one.method, "path": path}
        if one.host:
            made["host"] = one.host
        if headers:
            made["headers"] = headers
        if one.schema is not None:
            made["body"] = values.draw(one.schema, "")
            if "json" not in one.kind:
                forms = (form for form in ("multipart", "urlencoded") if form in one.kind)
                made["form"] = next(forms, one.kind)
                made |= {"files": files} if (files := _files_in(self._document, one.schema)) else {}
        return made

    def _any(self, one: ApiOperation, name: str, drawn: Any, depth: int) -> Any:
        """What any answer has by that name, else the value that was drawn."""
        makers = self._planner.likely_makers(name, one.path)
        if depth or not makers or not re.fullmatch(r"\w+", name):
            return drawn
        there = {asked["operation"] for asked in self.first}
        if not (self._whole and any(maker.name in there for maker in makers)):
            for maker in makers:
                self._made(maker, 0, depth)
        return f"$.{name}={drawn}"

    def _made(self, maker: ApiOperation, nth: int, depth: int) -> int:
        """The position in `first` of the n-th request of that kind, which is added if need be."""
        there = [at for at, one in enumerate(self.first) if one["operation"] == maker.name]
        while len(there) <= nth:
            made = self.request(maker, depth + 1)
            if there and maker.method == "POST":  # a name may be taken
                made = self._another(maker, made, depth)
            self.first.append(made)
            there.append(len(self.first) - 1)
            listed = [
                one for one in self._planner.reads if one.path.rstrip("/") == maker.path.rstrip("/")
            ]
            if (
                not maker.answers and listed and maker.method == "POST"
            ):  # its answer may not say the id
                self.first.append(self.request(listed[0], depth + 1))
        return there[nth]

    def _another(self, maker: ApiOperation, made: ServiceRequest, depth: int) -> ServiceRequest:
        before = next(one for one in self.first if one["operation"] == maker.name)
        drawn = [made, *(self.request(maker, depth + 1) for _ in range(DRAWS))]
        return max(drawn, key=lambda one: _unlike(one, before))

    def prepare(self, request: ServiceRequest) -> None:
        """Do something else to the same things first, twice at most."""
        things, done = _things(request), 0
        others = [one for one in self._planner.changes if one.method != "DELETE"]
        for one in self.random.sample(others, len(others)):
            for _ in range(DRAWS if done < 2 and one.name != request["operation"] else 0):
                before = len(self.first)
                made = self.request(one)
                if things & _things(made):
                    self.first.append(made)
                    done += 1
                    break
                del self.first[before:]

    def looks(
        self, reads: Sequence[ApiOperation], at_once: Sequence[ServiceRequest]
    ) -> Iterator[ServiceRequest]:
        """What can be read at the end without anything more."""
        count, self._whole = 0, True
        said = {
            (name, str(value))
            for one in at_once
            for fields in (_table({}, one.get("body")), _path_of(one))
            for name, value in fields.items()
        }
        for one in reads:
            before = len(self.first)
            made = self.request(one)
            needless = len(self.first) == before
            del self.first[before:]
            for _ in range(0 if needless else DRAWS):  # what the requests at once may have made
                made = self.request(one, DEPTH_MAX)
                needless = bool(_path_of(made)) and said.issuperset(_path_of(made).items())
                if needless:
                    break
            if needless and count < READS_MAX:
                count += 1
                yield made

    def log_in(
        self,
        register: ApiOperation | None,
        login: ApiOperation,
        users: Sequence[tuple[str, str]],
        nth: int,
    ) -> None:
        """Register and log in; or log in only, as the n-th of the users that exist."""
        name, password = users[nth] if users else (WORDS[nth], PASSWORD)
        mail = name if "@" in name else f"{name}@example.com"
        asks_mail = register is not None and "email" in register.asks
        asks_name = register is not None and "username" in register.asks
        known = {"username": name, "name": name, "email": mail, "password": password}
        for one in (None if users else register, login):
            if one is None:
                continue
            made = dict(self.request(one, DEPTH_MAX))
            fields = [field for field in one.asks if field in known]
            body = {**(made.get("body") or {}), **{field: known[field] for field in fields}}
            if one is login:
                body = {field: value for field, value in body.items() if field in known}
                if not users and asks_mail and not asks_name and "username" in body:
                    body["username"] = mail
                made["login"] = True
            made["body"] = {field: body[field] for field in one.asks if field in body}
            made |= {"user": nth} if nth else {}
            self.first.append(made)


def _files_in(document: Mapping[str, Any], schema: Any) -> list[str]:
    """The fields of a form that are files."""
    found = _table(document, _table(document, schema).get("properties"))
    said = {name: json.dumps(one, default=str) for name, one in found.items()}
    return [name for name, one in said.items() if re.search('"(binary|contentMediaType)"', one)]


def _things(request: ServiceRequest) -> set[str]:
    """What it is about: the requests to whose answers it refers, and the names that it says."""
    text = json.dumps([request["path"], request.get("body")])
    return set(re.findall(rf"\$\d+(?=\.)|\$\.\w+|\b(?:{'|'.join(WORDS)})\b", text))


def _path_of(request: ServiceRequest) -> dict[str, str]:
    return path_values(request["operation"].partition(" ")[2], request["path"])


def _put(path: str, name: str, value: object) -> str:
    """The path with a value in the place of a parameter."""
    return re.sub(r"\{" + re.escape(name) + r"(:[^{}]*)?\}", lambda _: str(value), path)


def _has_two(document: Mapping[str, Any], one: ApiOperation) -> bool:
    """Does it need two things of a kind, as a transfer does?"""
    return any(_SECOND.search(name) for name in one.asks)
