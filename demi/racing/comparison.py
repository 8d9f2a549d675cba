"""Compare two outcomes, ignoring differences that mean nothing, such as new ids and timestamps.

* Rows that the concurrent requests created may have other ids, as long as all references agree.
* Generated tokens may have other values, as long as they recur in the same places.
* Times may differ by a tolerance.
* Signed values are compared by their payload.
* Lists may be in another order, unless the caller asks about order.

Both outcomes are brought into a canonical form, in which an id or token is replaced by a description of
the places where it occurs (colour refinement). Equivalent outcomes always get the same form, and the cost
is linear in their size.
"""

from __future__ import annotations

import re
from collections import Counter, defaultdict
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from datetime import UTC, datetime
from email.utils import parsedate_to_datetime
from typing import NamedTuple

from demi.history.serial import TABLE
from demi.racing.excuses import DURATION_FIELD
from demi.racing.generated import (
    TIMESTAMP,
    WORD,
    Document,
    GeneratedValues,
    as_unix_time,
    decode_json,
    split_words,
    walk_leaves,
)

ID_FIELD = re.compile(r"(^|_)(id|pk|uuid)s?$|[a-z]I[dD]s?$|^sub$")
_OWN_ID_FIELDS = "id", "pk", "rowid", "_id", "ID", "Id"
_TIME_FIELD = re.compile(r"(_at|_on|[a-z]At|^exp|^iat|^ts)$|time|date|stamp|expir|created|updated")
_DIGEST_FIELD = re.compile(r"etag|hash|digest|signature|checksum|version|revision", re.I)
_LINK = re.compile(r"(https?://[^/\s]+)?(/[\w.~%-]*)+(\?\S*)?")
_INSIDE_TOKEN = re.compile(r"[/+=.$:]+")
TOKEN_LENGTH_MIN = 16
"""Shorter generated strings can be equal by chance, so their recurrence proves nothing."""
REFINEMENT_ROUNDS = 2
SIGNIFICANT_DIGITS = 10
"""Sums of floating-point numbers depend on their order in the digits after these."""


@dataclass(frozen=True, slots=True)
class Allowances:
    """The differences between two outcomes that a comparison tolerates."""

    generated: GeneratedValues = field(default_factory=GeneratedValues)
    new_ids: Mapping[str, Collection[int]] = field(default_factory=dict)
    """The ids that the concurrent requests created in either run, by table or response."""
    references: Mapping[str, Mapping[str, str]] = field(default_factory=dict)
    """The declared foreign keys; see `ServiceRun.references`."""
    tolerance: float = 0.0
    """Seconds by which two times may differ."""
    seeded: bool = False
    """Whether each request had its own random stream, so that only the clock is uncontrolled."""
    any_duration: bool = False
    """Whether numbers may differ whose fields are named like durations."""


class _Name(NamedTuple):
    """A generated id or token. Outcomes may differ in its value, as long as it recurs in the same places."""

    kind: str
    value: int | str


class _Time(NamedTuple):
    """A timestamp found at `path`, which is compared within a tolerance."""

    path: str
    seconds: float


class _Items(NamedTuple):
    """The elements of a list. `has_order` is false for rows, and where generated values decide it."""

    nodes: list[_Node]
    has_order: bool


class _Text(NamedTuple):
    """A string, parsed into literal words, tokens and timestamps."""

    parts: list[_Node]


_Node = str | _Name | _Time | _Items | _Text | dict[str, "_Node"]
_ANYTHING = "*"


class Comparison:
    """Compares the parts of a concurrent outcome with those of a sequential one."""

    def __init__(self, seen: Document, expected: Document, allowances: Allowances) -> None:
        """Parse the concurrent outcome `seen` and the sequential outcome `expected`, marking the ids,
        tokens and times in which `allowances` lets them differ.
        """
        self._documents = seen, expected
        self._allowed = allowances
        self._any_new_id = {number for ids in allowances.new_ids.values() for number in ids}
        self._literal_words = self._find_literal_words(expected)
        self._times = defaultdict[str, list[float]](list)
        self.durations: list[defaultdict[str, float]] = []
        """For both outcomes, the sum of the numbers in each part whose fields are named like durations."""
        self._trees = [self._parse_document(document) for document in self._documents]
        self._time_groups = self._group_times()

    def differing(self, names: Sequence[str], context: Sequence[str] = ()) -> list[str]:
        """Return the parts that differ. Ids and tokens must also agree with those of `context`."""
        unlike = [name for name in names if not self.has_same_shape(name)]
        alike = [name for name in names if name not in unlike]
        # A part that differs anyway would change the description of every id that it mentions.
        basis = [*alike, *filter(self.has_same_shape, context)]
        colours: dict[str, str] = {}
        seen, expected = (self._refine(tree, basis, colours) for tree in self._trees)
        return unlike + [
            name
            for name in alike
            if self._render(self._trees[0][name], seen)
            != self._render(self._trees[1][name], expected)
        ]

    def has_same_shape(self, name: str, ordered: bool = False) -> bool:
        """Return whether a part is equal when all new ids and tokens are masked."""
        seen, expected = (
            self._render(tree[name], {}, ordered) if name in tree else None for tree in self._trees
        )
        return seen == expected

    def changed_rows(self, name: str) -> tuple[list[object], list[object]]:
        """Return the elements of a list that were compared, for each of the two outcomes."""
        seen, expected = (document.get(name) or [] for document in self._documents)
        return (seen, expected) if isinstance(seen, list) else ([seen], [expected])

    def unmatched_rows(self, name: str) -> tuple[list[object], list[object]]:
        """Return the elements of a list that have no counterpart, for each of the two outcomes."""
        shapes = [[self._render(row, {}) for row in self._rows(tree, name)] for tree in self._trees]
        unmatched: tuple[list[object], list[object]] = [], []
        for side, document in enumerate(self._documents):
            available = Counter(shapes[1 - side])
            for shape, row in zip(shapes[side], document.get(name) or (), strict=False):
                available[shape] -= 1
                if available[shape] < 0:
                    unmatched[side].append(row)
        return unmatched

    def differing_fields(self, name: str) -> list[str]:
        """Return the columns or fields in which a part differs; none if it differs as a whole."""
        sides = [
            [tree[name]] if isinstance(tree.get(name), dict) else self._rows(tree, name)
            for tree in self._trees
        ]
        records = [[row for row in rows if isinstance(row, dict)] for rows in sides]
        fields = {tuple(sorted(row)) for rows in records for row in rows}
        if records != sides or len(records[0]) != len(records[1]) or len(fields) != 1:
            return []
        return [
            column
            for column in records[0][0]
            if Counter(self._render(row[column], {}) for row in records[0])
            != Counter(self._render(row[column], {}) for row in records[1])
        ]

    def unknown_fields(self, name: str) -> set[str]:
        """Return the paths at which a concurrent part holds something that the sequential one lacks.

        A list may lack elements.
        """

        def find(seen: _Node | None, expected: _Node | None, path: str) -> Iterator[str]:
            if isinstance(seen, dict):
                others = expected if isinstance(expected, dict) else {}
                for key, inner in seen.items():
                    yield from find(inner, others.get(key), f"{path}.{key}")
            elif not shapes(seen) <= shapes(expected):
                yield path

        def shapes(node: _Node | None) -> Counter[str]:
            nodes = node.nodes if isinstance(node, _Items) else [] if node is None else [node]
            return Counter(self._render(inner, {}) for inner in nodes)

        return set(find(self._trees[0].get(name), self._trees[1].get(name), name))

    @staticmethod
    def _rows(tree: Mapping[str, _Node], name: str) -> list[_Node]:
        """Return the parsed elements of the named part, or [] if it is not a list."""
        node = tree.get(name)
        return node.nodes if isinstance(node, _Items) else []

    # ---- from values to trees

    def _find_literal_words(self, expected: Document) -> dict[str, set[str]]:
        """Return, for each path with generated text, the words around the generated ones."""
        generated = self._allowed.generated
        literal: dict[str, set[str]] = {path: set() for path in generated.words}
        for name, value in expected.items() if literal else ():
            for path, leaf in walk_leaves(value, name, generated):
                if path in literal and isinstance(leaf, str):
                    literal[path].update(set(split_words(leaf)) - generated.words[path])
        return literal

    def _parse_document(self, document: Document) -> dict[str, _Node]:
        """Parse each part of an outcome."""
        self.durations.append(defaultdict(float))
        tree = {}
        for name, value in document.items():
            self._part = name
            tree[name] = self._parse(value, name)
        return tree

    def _parse(self, value: object, path: str) -> _Node:
        """Parse a JSON value into a tree in which ids, tokens and times are marked for lenient comparison."""
        value = decode_json(value)
        generated = self._allowed.generated
        if isinstance(value, Mapping):
            if not generated.is_map(value, path):
                return {
                    str(key): self._parse(inner, f"{path}.{key}") for key, inner in value.items()
                }
            entries: list[_Node] = [
                {"key": self._parse_key(str(key), path), "value": self._parse(inner, f"{path}[]")}
                for key, inner in value.items()
            ]
            return _Items(entries, False)
        if isinstance(value, list | tuple):
            has_order = not generated.affects(path) and not _is_table_like(path)
            return _Items([self._parse(inner, f"{path}[]") for inner in value], has_order)
        if isinstance(value, str):
            return self._parse_text(value, path)
        if path in generated.ignored and value is not None:
            return _ANYTHING
        if isinstance(value, int | float) and not isinstance(value, bool):
            return self._parse_number(value, path)
        return repr(value)

    def _parse_key(self, key: str, path: str) -> _Node:
        """Parse a dictionary key, which may be the id of a new row."""
        if _is_number(key) and int(key) in self._any_new_id:
            return _Name(_kind_of_path(path), int(key))
        return self._parse_text(key, f"{path}{{}}")

    def _parse_number(self, number: float, path: str) -> _Node:
        """Classify a number as a duration, a new id, a timestamp or a plain value."""
        name = _field_of(path)
        if DURATION_FIELD.search(name):
            self.durations[-1][self._part] += number
            if self._allowed.any_duration:
                return _ANYTHING
        if isinstance(number, int) and (new_id := self._as_new_id(number, path)):
            return new_id
        seconds = as_unix_time(number)
        if seconds and (path in self._allowed.generated.times or _TIME_FIELD.search(name)):
            return self._note_time(path, seconds)
        if isinstance(number, int) or number.is_integer():
            return str(int(number))
        return f"{number:.{SIGNIFICANT_DIGITS}g}"

    def _as_new_id(self, number: int, path: str) -> _Name | None:
        """Return a `_Name` if the number at `path` is the id of a row that the run created, and otherwise
        None. Ids that existed before are compared exactly.
        """
        if number not in self._any_new_id:
            return None
        table = self._table_of_id(path)
        if table:
            is_new = number in self._allowed.new_ids.get(table, ())
            return _Name(table, number) if is_new else None
        return _Name(_kind_of_path(path), number) if ID_FIELD.search(_field_of(path)) else None

    def _table_of_id(self, path: str) -> str:
        """Return the table whose ids a column holds: as declared, or else as its name suggests."""
        table, _, column = path.partition("[].")
        if not table.startswith(TABLE):
            return ""
        declared = self._allowed.references.get(table.removeprefix(TABLE), {}).get(column)
        if declared:
            return TABLE + declared
        if is_own_id(table, column):
            return table
        stem = ID_FIELD.sub("", column).lower() if ID_FIELD.search(column) else ""
        guesses = (f"{TABLE}{stem}{ending}" for ending in ("", "s", "es") if stem)
        return next((guess for guess in guesses if guess in self._documents[1]), "")

    def _parse_text(self, text: str, path: str) -> _Node:
        """Split a string into timestamps and words, unless it is the id of a new row."""
        if _is_number(text) and (new_id := self._as_new_id(int(text), path)):
            return new_id
        parts: list[_Node] = []
        start = 0
        for match in TIMESTAMP.finditer(text):
            seconds = _read_timestamp(match[0])
            if seconds is not None:
                parts += self._parse_words(text[start : match.start()], path)
                parts.append(self._note_time(path, seconds))
                start = match.end()
        return _Text([*parts, *self._parse_words(text[start:], path)])

    def _parse_words(self, text: str, path: str) -> list[_Node]:
        """Parse text without timestamps, marking generated tokens and the new ids in links."""
        if path in self._literal_words:
            return [*self._mask_tokens(text, path)]
        if self._any_new_id and _LINK.fullmatch(text):
            return [
                _Name(_kind_of_path(path), int(part))
                if _is_number(part) and int(part) in self._any_new_id
                else repr(part)
                for part in text.split("/")
            ]
        return [repr(text)]

    def _mask_tokens(self, text: str, path: str) -> Iterator[_Node]:
        """Yield the words of a generated text. Punctuation is dropped, since tokens contain it too."""
        token = ""
        end = 0
        for match in WORD.finditer(text):
            is_literal = match[0] in self._literal_words[path]
            if token and (is_literal or not _INSIDE_TOKEN.fullmatch(text, end, match.start())):
                yield self._as_token(token, path)
                token = ""
            if is_literal:
                yield repr(match[0])
            else:
                token += match[0]
            end = match.end()
        if token:
            yield self._as_token(token, path)

    def _as_token(self, token: str, path: str) -> _Node:
        """Return a generated word as a named token, or as a wildcard if it is short or a digest."""
        name = _field_of(path)
        # A digest of the time recurs, or does not, depending on whether the clock has moved.
        follows_clock = self._allowed.seeded and path in self._allowed.generated.uncontrolled
        is_digest = follows_clock or _DIGEST_FIELD.search(name) or is_web_token(token)
        if len(token) < TOKEN_LENGTH_MIN or (is_digest and not ID_FIELD.search(name)):
            return _ANYTHING
        return _Name("token", token)

    def _note_time(self, path: str, seconds: float) -> _Time:
        """Record a timestamp for grouping, and return its tree node."""
        self._times[path].append(seconds)
        return _Time(path, seconds)

    def _group_times(self) -> dict[_Time, int]:
        """Number the times at each path so that those within the tolerance get the same number."""
        groups = {}
        for path, times in self._times.items():
            group = 0
            previous = min(times)
            for seconds in sorted(times):
                group += seconds - previous > self._allowed.tolerance
                groups[_Time(path, seconds)], previous = group, seconds
        return groups

    # ---- from trees to canonical text

    def _render(self, node: _Node, labels: Mapping[_Name, str], ordered: bool = False) -> str:
        """Render a parsed tree as a canonical string, with ids and tokens replaced by their labels."""
        if isinstance(node, str):
            return node
        if isinstance(node, _Name):
            return labels.get(node, _ANYTHING)
        if isinstance(node, _Time):
            return f"time{self._time_groups[node]}"
        if isinstance(node, _Text):
            return " ".join(self._render(part, labels) for part in node.parts)
        if isinstance(node, _Items):
            items = [self._render(item, labels, ordered) for item in node.nodes]
            return f"[{','.join(items if ordered and node.has_order else sorted(items))}]"
        fields = (f"{key!r}:{self._render(node[key], labels, ordered)}" for key in sorted(node))
        return f"{{{','.join(fields)}}}"

    def _refine(
        self, tree: Mapping[str, _Node], names: Sequence[str], colours: dict[str, str]
    ) -> dict[_Name, str]:
        """Label each id and token by the records that contain it. Both outcomes share `colours`."""
        labels: dict[_Name, str] = {}

        def colour(description: str) -> str:
            """Return the label for a description, creating a new one on first use."""
            return colours.setdefault(description, f"#{len(colours)}")

        for _ in range(REFINEMENT_ROUNDS):
            contexts = defaultdict[_Name, list[str]](list)
            for name in names:
                _visit_names(
                    tree[name],
                    name,
                    "",
                    lambda record: colour(self._render(record, labels)),
                    contexts,
                )
            labels.update({key: colour(repr(sorted(found))) for key, found in contexts.items()})
        return labels


def _visit_names(
    node: _Node,
    path: str,
    record: str,
    describe: Callable[[_Node], str],
    contexts: defaultdict[_Name, list[str]],
) -> None:
    """Add to `contexts`, for each generated id or token in a tree, its path and a description of the
    innermost record that contains it.
    """
    if isinstance(node, _Name):
        contexts[node].append(path + record)
    elif isinstance(node, _Items | _Text):
        for inner in node[0]:
            _visit_names(inner, path, record, describe, contexts)
    elif isinstance(node, dict):
        record = describe(node)
        for key, inner in node.items():
            _visit_names(inner, f"{path}.{key}", record, describe, contexts)


def collect_ids(document: Document) -> dict[str, set[int]]:
    """Return the integer ids of the records in each part of an outcome."""
    ids = defaultdict[str, set[int]](set)
    for name, value in document.items():
        for path, leaf in walk_leaves(value, name, GeneratedValues()):
            is_link = isinstance(leaf, str) and _field_of(path) == "location"
            text = str(leaf).rstrip("/").rpartition("/")[2] if is_link else str(leaf)
            is_id = is_link or path.endswith("{}") or is_own_id(name, _field_of(path))
            if is_id and _is_number(text):
                ids[name].add(int(text))
    return ids


def is_own_id(part: str, column: str) -> bool:
    """Return whether a column holds the id of its own record, as `id` and `orders.order_id` do."""
    if column in _OWN_ID_FIELDS:
        return True
    table = part.removeprefix(TABLE).lower()
    return column.endswith("_id") and column[:-3].lower() in (table, table.removesuffix("s"))


def is_web_token(value: object) -> bool:
    """Return whether a value is a JSON web token. Two of them are equal if made in the same second."""
    return isinstance(value, str) and value.startswith("eyJ")


def _is_number(text: str) -> bool:
    """Return whether a text is a decimal integer of fewer than 20 digits."""
    return text.isdecimal() and len(text) < 20


def _is_table_like(path: str) -> bool:
    """Return whether a path names a table rather than something inside one of its rows."""
    return path.startswith(TABLE) and "[" not in path


def _field_of(path: str) -> str:
    """Return the last field name of a path, or "" if it has none."""
    return path.rpartition(".")[2].removesuffix("[]") if "." in path else ""


def _kind_of_path(path: str) -> str:
    """Return a path without the position of its response, so that equal operations share their ids."""
    return re.sub(r" #\d+", "", path)


def _read_timestamp(text: str) -> float | None:
    """Parse an ISO or HTTP date into Unix seconds, or return None."""
    try:
        time = datetime.fromisoformat(text) if text[0].isdecimal() else parsedate_to_datetime(text)
        return time.replace(tzinfo=time.tzinfo or UTC).timestamp()
    except ValueError, OverflowError:
        return None
