"""Learn which values of an outcome are generated: tokens, timestamps and random numbers.

Two sequential runs of the same order differ only in what the application generates. Values are
collected by *path*, such as `table orders[].token`, so that the order of rows does not matter.
"""

from __future__ import annotations

import json
import re
from collections import Counter, defaultdict
from collections.abc import Hashable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

from demi.racing.signed_values import signed_payload, signed_text

Document = Mapping[str, Any]
"""The comparable parts of an outcome by name: responses, tables, variables and effects."""

WORD = re.compile(r"\d+:\d\d:\d\d(?:\.\d+)?|[\w-]+")
"""A duration such as `2:07:14.88` is one word, since two runs may show only its fraction to vary."""
TIMESTAMP = re.compile(
    r"\d{4}-\d\d-\d\d[T ]\d\d:\d\d(?::\d\d(?:\.\d+)?)?(?:Z|[+-]\d\d(?::?\d\d)?)?"
    r"|[A-Z][a-z]{2}, \d\d? [A-Z][a-z]{2} \d{4} \d\d:\d\d:\d\d(?: GMT| [+-]\d{4})?"
)
"""A time in the notation of ISO 8601, or in that of HTTP and mail headers."""
EPOCH_SECONDS = 9e8, 5e9
"""Numbers in this range can be Unix times: the years 1998 to 2128."""
CLOCK_SPREAD_SECONDS = 60 * 86_400
"""Times at one path of all variants lie this close together. Random numbers do not."""


@dataclass(slots=True)
class GeneratedValues:
    """The paths at which values differ between equal sequential runs."""

    words: dict[str, set[str]] = field(default_factory=dict)
    """For each path with generated text, the words that were generated."""
    uncontrolled: set[str] = field(default_factory=set)
    """The paths that differ although each request had the same random stream."""
    times: set[str] = field(default_factory=set)
    """The paths whose numbers follow the clock."""
    ignored: set[str] = field(default_factory=set)
    """The paths whose numbers differ for another reason, and so cannot be compared."""
    maps: set[str] = field(default_factory=set)
    """The paths of dictionaries whose keys are generated."""

    def is_map(self, value: Mapping[str, object], path: str) -> bool:
        """Return whether the keys of a dictionary are data rather than field names."""
        return path in self.maps or (bool(value) and all(str(key).isdecimal() for key in value))

    def affects(self, path: str) -> bool:
        """Return whether any value at or below a path varies between equal runs for a reason that demi
        does not control.
        """
        return any(other.startswith(path) for other in self.uncontrolled)


def learn_generated(pairs: Sequence[tuple[Document, Document, bool]]) -> GeneratedValues:
    """Find the generated values in pairs of equal sequential runs.

    The third element of a pair says that its requests had different random streams, although the
    backend controls them. Numbers that differ only there are still compared exactly.
    """
    maps: set[str] = set()
    while True:
        learned = GeneratedValues(maps=set(maps))
        bags = [
            (_collect(plain, learned), _collect(variant, learned), reseeded)
            for plain, variant, reseeded in pairs
        ]
        # The paths below a dictionary change once it is known to be a map, so outer ones come first.
        new_maps = {
            path.removesuffix(_KEYS)
            for plain, variant, _ in bags
            for path in plain.keys() & variant.keys()
            if path.endswith(_KEYS) and plain[path].keys() != variant[path].keys()
        }
        if new_maps <= maps:
            break
        maps |= new_maps
    for plain_bag, variant_bag, reseeded in bags:
        for path in plain_bag.keys() & variant_bag.keys():
            if plain_bag[path] != variant_bag[path]:
                _learn_path(learned, path, plain_bag[path], variant_bag[path], reseeded)
    return learned


def _learn_path(
    learned: GeneratedValues,
    path: str,
    plain: Counter[Hashable],
    variant: Counter[Hashable],
    reseeded: bool,
) -> None:
    """Record how the values at one path differ between two equal runs: as words, times or numbers."""
    changed = [*(plain - variant), *(variant - plain)]
    if any(isinstance(value, str) for value in changed):
        before = _count_words(plain)
        after = _count_words(variant)
        if before != after:
            learned.words.setdefault(path, set()).update((before - after) + (after - before))
    if reseeded:
        return
    learned.uncontrolled.add(path)
    numbers = [value for value in changed if isinstance(value, int | float)]
    if numbers:
        times = [seconds for seconds in map(as_unix_time, numbers) if seconds is not None]
        is_clock = len(times) == len(numbers) and max(times) - min(times) < CLOCK_SPREAD_SECONDS
        (learned.times if is_clock else learned.ignored).add(path)


def _count_words(values: Counter[Hashable]) -> Counter[str]:
    """Count the words in all string values of a multiset."""
    words = Counter[str]()
    for value, count in values.items():
        if isinstance(value, str):
            words.update(split_words(value) * count)
    return words


def split_words(text: str) -> list[str]:
    """Return the words of a text, apart from those of its timestamps."""
    return WORD.findall(TIMESTAMP.sub(" ", text))


def as_unix_time(number: float) -> float | None:
    """Interpret a number as a Unix timestamp in seconds, milli-, micro- or nanoseconds. Return it in
    seconds, or None if it is not a plausible date in any of these units.
    """
    low, high = EPOCH_SECONDS
    scales = 1, 10**3, 10**6, 10**9
    return next((number / scale for scale in scales if low * scale <= number <= high * scale), None)


def decode_json(value: object) -> object:
    """Return the data in a string that holds a JSON object or array, or the payload of a signed value.
    Return any other value unchanged.
    """
    if not isinstance(value, str):
        return value
    if value[:1] in ("{", "["):
        try:
            return json.loads(value)
        except ValueError, RecursionError:
            return value
    payload = signed_payload(value)
    return (signed_text(value) or value) if payload is None else payload


_KEYS = "{keys}"


def _collect(document: Document, learned: GeneratedValues) -> dict[str, Counter[Hashable]]:
    """Return the multiset of leaf values at each path of a document."""
    bags = defaultdict[str, Counter[Hashable]](Counter)
    for name, value in document.items():
        for path, leaf in walk_leaves(value, name, learned):
            bags[path][leaf] += 1
    return bags


def walk_leaves(value: object, path: str, learned: GeneratedValues) -> Iterator[tuple[str, object]]:
    """Yield each scalar and each dictionary key below a value, with its path."""
    value = decode_json(value)
    if isinstance(value, Mapping):
        is_map = learned.is_map(value, path)
        for key, inner in value.items():
            yield (f"{path}{{}}" if is_map else path + _KEYS), str(key)
            yield from walk_leaves(inner, f"{path}[]" if is_map else f"{path}.{key}", learned)
    elif isinstance(value, list | tuple):
        for inner in value:
            yield from walk_leaves(inner, f"{path}[]", learned)
    else:
        yield path, value
