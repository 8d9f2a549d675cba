"""Generate values that a JSON Schema allows.

Two requests race only if they are about the same thing, so values come from a very small set. Examples and
defaults come first, except for quantities: of one item, two buyers cannot both get it.
"""

from __future__ import annotations

import base64
import math
import re
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass
from enum import Enum
from fractions import Fraction
from random import Random
from typing import Any

from demi.importers.html_forms import PASSWORD, WORDS, format_for_name, sample_text
from demi.importers.openapi import resolve
from demi.importers.references import NAMED
from demi.webapp.requests.operations import Schema
from demi.webapp.requests.patterns import LENGTH_MAX, sample_pattern

DEPTH_MAX = 5
"""Levels of nesting in a body. Below them, only recursive schemas require anything."""
OPTIONAL_DEPTH_MAX = 3
SIZE_MAX = 1000
"""Values in one body, whatever the schema demands."""
OPTIONAL_SHARE = 0.6
FIRST_PARTY = re.compile(r"^(from|sourc|src|send|first|payer|origin|debit|old)|^by(_|$)")
SECOND_PARTY = re.compile(
    r"^(to($|_|[A-Z])|target|dst|dest|receiv|recip|second|other|payee|new)|_to(_|$)"
)


class Optionals(Enum):
    """Which optional fields a request has."""

    ALL = "all"
    SOME = "some"
    NONE = "none"


@dataclass(frozen=True, slots=True)
class Identifier:
    """A field that names something which an earlier request creates."""

    name: str
    stand_in: object
    """A value that fits the field's schema."""


def replace_identifiers(value: object, replacement: Callable[[Identifier], object]) -> object:
    """Return a generated value with each `Identifier` replaced."""
    if isinstance(value, dict):
        return {name: replace_identifiers(entry, replacement) for name, entry in value.items()}
    if isinstance(value, list):
        return [replace_identifiers(entry, replacement) for entry in value]
    return replacement(value) if isinstance(value, Identifier) else value


def find_schema_error(document: Schema, schema: object, value: object) -> str:
    """Return why a value does not fit a schema of the API document, or "" if it fits."""
    from jsonschema import Draft202012Validator  # takes 60 ms to import

    plain = replace_identifiers(value, lambda identifier: identifier.stand_in)
    # The document is the root, so that references resolve. No other keyword of it may apply.
    root = {key: entry for key, entry in document.items() if key in _REFERABLE}
    try:
        validator = Draft202012Validator(root, registry=_local_registry())
        error = next(validator.descend(plain, schema), None)
    except Exception:  # a schema that the library cannot apply, such as cyclic inheritance
        return ""
    return "" if error is None else f"{error.json_path}: {error.message}"[:200]


_REFERABLE = ("components", "definitions", "$defs", "paths", "parameters", "x-files")


def _local_registry() -> object:
    """Return an empty schema registry, since by default the library downloads remote references."""
    from referencing import Registry

    return Registry()


@dataclass(slots=True)
class ValueGenerator:
    """Draws the values of one request."""

    document: Schema
    random: Random
    is_identifier: Callable[[str, object], bool]
    """Does an earlier request supply the field with this name and JSON type?"""
    optionals: Optionals = Optionals.ALL
    varied: bool = False
    """Quantities are not all the smallest, and flags are not all their defaults."""
    text_examples: bool = True
    number_examples: bool = False
    swapped: bool = False
    """The second of the two sample words is the first party of a transfer."""
    _size: int = 0

    def draw(self, schema: object, name: str, example: object = None) -> object:
        """Return a value for a field. `example` is one that the API document gives beside the schema."""
        self._size = 0
        return self._draw(schema, name, example, 0)

    def _draw(self, given: Any, name: str, example: Any, depth: int) -> Any:
        """Generate a value for a schema, preferring its constants and examples."""
        self._size += 1
        schema = self._flatten(given, set())
        name = str(schema.get("x-id", name))
        examples = [entry for entry in (example, *_examples(schema)) if entry is not None]
        if "const" in schema:
            return schema["const"]
        if "enum" in schema:
            allowed = [entry for entry in schema["enum"] if entry not in (None, "")] or schema[
                "enum"
            ]
            shown = [entry for entry in examples if entry in allowed]
            use_shown = shown and self.text_examples and not self.varied
            return shown[0] if use_shown else self.random.choice(allowed[:3])
        kind = _type_of(schema, examples)
        if kind == "object":
            return self._object(schema, _first(examples, dict), depth)
        if kind == "array":
            return self._array(schema, name, _first(examples, list), depth)
        if kind == "boolean":
            flag = _first(examples, bool)
            return self.random.random() < 0.5 if flag is None or self.varied else flag
        if kind == "null":
            return None
        value = (
            self._text(schema, name, examples)
            if kind == "string"
            else self._number(schema, name, examples, kind == "integer")
        )
        return Identifier(name, value) if self.is_identifier(name, kind) else value

    def _flatten(self, given: Any, inherited: set[str]) -> dict[str, Any]:
        """Merge a schema with all parts of its `allOf` and one branch of its `anyOf` and `oneOf`."""
        reference = given.get("$ref") if isinstance(given, Mapping) else None
        if reference in inherited or len(inherited) > SIZE_MAX // 10:
            return {}  # a subtype names its base, which lists its subtypes
        inherited |= {reference} if reference else set()
        schema = dict(resolve(self.document, given))
        parts = [*schema.pop("allOf", ())]
        for key in ("anyOf", "oneOf"):
            branches = schema.pop(key, ())
            real = [
                entry for entry in branches if resolve(self.document, entry).get("type") != "null"
            ]
            if choices := real or branches:
                parts.append(self.random.choice(choices) if self.varied else choices[0])
                if tag := _discriminator(schema, parts[-1]):
                    parts.append(tag)
        for part in parts:
            schema = _merge(schema, self._flatten(part, inherited))
        return schema

    def _object(self, schema: Schema, example: Any, depth: int) -> dict[str, object]:
        """Generate an object with a schema's required properties and the wanted optional ones."""
        properties = schema.get("properties", {})
        shown = example or {}
        required = schema.get("required", ())
        other = schema.get("additionalProperties", {})
        found = {}
        for name in dict.fromkeys((*properties, *required, *shown)) if depth < DEPTH_MAX else ():
            inner = resolve(self.document, properties.get(name, other))
            if inner.get("readOnly") is True or self._size > SIZE_MAX:
                continue
            # A quantity that defaults to 0 is always sent, since nobody can race for nothing.
            is_quantity = (
                str(inner.get("default")) in ("0", "0.0") and self.optionals != Optionals.NONE
            )
            if name in required or is_quantity or self._wants_optional(name, example, depth):
                value = self._draw(properties.get(name, other), name, shown.get(name), depth + 1)
                if name in required or name in shown or not _is_unknown_reference(name, value):
                    found[name] = value
        spare = [*properties, *WORDS, *(f"key{index}" for index in range(SIZE_MAX // 10))]
        for name in spare if depth < DEPTH_MAX else ():
            if len(found) >= schema.get("minProperties", 0) or self._size > SIZE_MAX:
                break
            found.setdefault(name, self._draw(properties.get(name, other), name, None, depth + 1))
        return found

    def _wants_optional(self, name: str, example: Any, depth: int) -> bool:
        """Decide whether to include an optional property."""
        if self.optionals == Optionals.NONE or depth >= OPTIONAL_DEPTH_MAX:
            return False
        if self.optionals == Optionals.SOME:
            return self.random.random() < OPTIONAL_SHARE
        return not example or name in example

    def _array(self, schema: Schema, name: str, example: Any, depth: int) -> list[object]:
        """Generate a short array that satisfies a schema's length and uniqueness constraints."""
        prefix = schema.get("prefixItems", ())
        wanted = 0 if self.optionals == Optionals.NONE and depth > 1 else 1
        length = min(
            max(schema.get("minItems", 0), len(prefix), wanted), schema.get("maxItems", SIZE_MAX)
        )
        found: list[object] = []
        for index in range(length if depth < DEPTH_MAX else 0):
            if self._size > SIZE_MAX:
                break
            item = prefix[index] if index < len(prefix) else schema.get("items", {})
            shown = example[index] if example and index < len(example) else None
            value = self._draw(item, re.sub(r"(?<=[_a-z][iI]d)s$", "", name), shown, depth + 1)
            if schema.get("uniqueItems") and value in found:
                unused = [
                    entry
                    for entry in self._flatten(item, set()).get("enum", ())
                    if entry not in found
                ]
                value = unused[0] if unused else _make_distinct(value, index)
            found.append(value)
        return found

    def _number(
        self, schema: Schema, name: str, examples: list[object], whole: bool
    ) -> int | float:
        """Generate a number that satisfies a schema: an example, or one near the smallest allowed."""
        shown = [
            Fraction(str(entry))
            for entry in examples
            if type(entry) is int or (type(entry) is float and math.isfinite(entry))
        ]
        is_key = NAMED.search(name) is not None
        fitting = [entry for entry in shown if _fits_number(schema, entry, whole)]
        if fitting and (self.number_examples or is_key):
            picked = fitting[0]
        else:
            picked = _smallest(schema, whole)
            more = (picked + 1,) if is_key else (picked + 1, Fraction(10), Fraction(100), *shown)
            if self.varied:
                others = [entry for entry in more if _fits_number(schema, entry, whole)]
                picked = self.random.choice([picked, picked, *others])
        return int(picked) if picked.denominator == 1 else float(picked)

    def _text(self, schema: Schema, name: str, examples: list[object]) -> str:
        """Generate a string that satisfies a schema's format, length and pattern."""
        variant = self.random.randrange(2)
        if FIRST_PARTY.search(name) or SECOND_PARTY.search(name):  # the two parties must differ
            variant = int(self.swapped != (SECOND_PARTY.search(name) is not None))
        shown = [
            entry for entry in examples if isinstance(entry, str) and entry not in ("", "string")
        ]
        usual = sample_text(schema.get("format") or format_for_name(name), name, variant)
        if schema.get("format") == "byte":
            usual = base64.b64encode(usual.encode()).decode()
        padded = usual.ljust(min(schema.get("minLength", 0), LENGTH_MAX), "x")[
            : schema.get("maxLength")
        ]
        first = [*shown, padded] if self.text_examples and usual != PASSWORD else [padded, *shown]
        candidates = (text for group in (first, _matching(schema, variant)) for text in group)
        return next((text for text in candidates if _fits_text(schema, text)), padded)


def _examples(schema: Schema) -> list[object]:
    """Return a schema's example, examples and default, which may include None."""
    listed = schema.get("examples")
    return [
        schema.get("example"),
        *(listed if isinstance(listed, list) else ()),
        schema.get("default"),
    ]


def _first(values: list[object], kind: type) -> object:
    """Return the first value of the given type, or None."""
    return next((value for value in values if isinstance(value, kind)), None)


_JSON_TYPES = {dict: "object", list: "array", bool: "boolean", int: "integer", float: "number"}
_IMPLIED_TYPES = {
    "properties": "object",
    "required": "object",
    "items": "array",
    "minimum": "number",
}


def _type_of(schema: Schema, examples: list[object]) -> str:
    """Return a schema's JSON type, inferring it from its keywords or examples if it is not declared."""
    declared = schema.get("type")
    if isinstance(declared, list):
        return str(next((kind for kind in declared if kind != "null"), "null"))
    implied = next((kind for key, kind in _IMPLIED_TYPES.items() if key in schema), None)
    return declared or implied or _JSON_TYPES.get(type(examples[0]) if examples else str, "string")


def _discriminator(schema: Schema, branch: object) -> Schema | None:
    """Return a schema that fixes the property by which a server tells the chosen subtype."""
    discriminator = schema.get("discriminator")
    if not (
        isinstance(discriminator, Mapping) and isinstance(branch, Mapping) and "$ref" in branch
    ):
        return None
    mapping = discriminator.get("mapping")
    name = str(discriminator.get("propertyName"))
    pairs = mapping.items() if isinstance(mapping, Mapping) else ()
    tag = next(
        (key for key, target in pairs if target == branch["$ref"]), branch["$ref"].split("/")[-1]
    )
    return {"properties": {name: {"default": tag}}, "required": [name]}


def _merge(first: Schema, second: Schema) -> dict[str, object]:
    """Return a schema with the constraints of both."""
    merged = {**second, **first}
    for key in (key for key in first if key in second):
        if key == "properties":
            merged[key] = {**second[key], **first[key]}
            for name in (name for name in first[key] if name in second[key]):
                merged[key][name] = {"allOf": [first[key][name], second[key][name]]}
        elif key == "required":
            merged[key] = [*first[key], *second[key]]
        elif key == "enum":
            merged[key] = [entry for entry in first[key] if entry in second[key]] or first[key]
        elif key in ("minimum", "exclusiveMinimum", "minLength", "minItems", "minProperties"):
            merged[key] = max(first[key], second[key])
        elif key in ("maximum", "exclusiveMaximum", "maxLength", "maxItems"):
            merged[key] = min(first[key], second[key])
    return merged


def _is_unknown_reference(name: str, value: object) -> bool:
    """Return whether a field is the id of a row that no request creates; an invented id would be refused."""
    inner = value[0] if isinstance(value, list) and value else value
    return re.search(r"(_id|[a-z]I[dD])s?$", name) is not None and not isinstance(inner, Identifier)


def _make_distinct(value: Any, index: int) -> object:
    """Vary a number or string by `index`, so that the items of an array differ."""
    if type(value) in (int, float):
        return value + index
    return f"{index}{value[1:]}" if isinstance(value, str) else value


def _fits_number(schema: Schema, value: Fraction, whole: bool) -> bool:
    """Return whether a number satisfies a schema's bounds and `multipleOf`, and is whole if required."""
    return bool(
        schema.get("minimum", value) <= value <= schema.get("maximum", value)
        and schema.get("exclusiveMinimum", value - 1)
        < value
        < schema.get("exclusiveMaximum", value + 1)
        and (not whole or value.denominator == 1)
        and ("multipleOf" not in schema or value % Fraction(str(schema["multipleOf"])) == 0)
    )


def _smallest(schema: Schema, whole: bool) -> Fraction:
    """Return the allowed number that is closest to 1."""
    step = Fraction(str(schema.get("multipleOf", 1)))
    step = Fraction(step.numerator) if whole else step
    keys = ("minimum", "exclusiveMinimum", "maximum", "exclusiveMaximum")
    bounds = [Fraction(str(schema[key])) for key in keys if key in schema]
    near = [
        (bound // step + offset) * step for bound in (Fraction(1), *bounds) for offset in (1, 0, -1)
    ]
    on_grid = sorted(near, key=lambda value: (value <= 0, abs(value - 1)))
    between = [(min(bounds) + max(bounds)) / 2] if bounds else []
    return next(
        (value for value in (*on_grid, *between) if _fits_number(schema, value, whole)), step
    )


def _fits_text(schema: Schema, text: str) -> bool:
    """Return whether a string satisfies a schema's length limits and pattern."""
    has_length = schema.get("minLength", 0) <= len(text) <= schema.get("maxLength", len(text))
    return bool(has_length) and re.search(schema.get("pattern", ""), text) is not None


def _matching(schema: Schema, variant: int) -> Iterator[str]:
    """Yield strings that may match the schema's pattern."""
    if "pattern" in schema:
        for repeats in dict.fromkeys((3, 1, schema.get("minLength", 8), 8)):
            yield sample_pattern(schema["pattern"], variant, repeats)
        yield from (PASSWORD, "Secret1!pass", "1", "1.00")  # for patterns of lookaheads
