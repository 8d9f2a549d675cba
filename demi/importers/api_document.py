"""Read the description of an API from which requests are generated.

Swagger 2.0, OpenAPI 3.0 and 3.1, and HAR files all become one form: OpenAPI 3.1 in a single document, in
which every field that request generation reads has the specified type.
"""

from __future__ import annotations

import json
import re
from collections.abc import Mapping, Sequence
from copy import deepcopy
from pathlib import Path
from urllib.parse import unquote

from demi.core.errors import TraceError
from demi.core.text_files import read_text
from demi.core.yaml_files import read_yaml
from demi.importers.api_check import Field, InvalidFieldError, check_document
from demi.importers.har import is_archive
from demi.importers.har_document import document_from_har
from demi.importers.openapi import is_yaml, parse_document, read_document
from demi.importers.swagger import convert_swagger

FILES = "x-files"
"""The key under which a document holds the other files that it refers to."""
_FORMATS = "give a Swagger 2.0 or OpenAPI 3 document, or a HAR file"


def read_api_document(path: Path, host: str = "") -> dict[str, object]:
    """Read an API description from a file. `host` selects the requests of a HAR file.

    Raises TraceError with the file, line and field of whatever keeps requests from being generated.
    """
    text = read_text(path)
    if not text.strip():
        raise TraceError("the API document is empty", where=f"{path}:1", remedy=_FORMATS)
    if is_archive(text):
        return normalize_document(document_from_har(parse_document(path, text), path, host))
    document = parse_document(path, text)
    if not isinstance(document, dict):
        raise TraceError("the API document is not an object", where=f"{path}:1", remedy=_FORMATS)
    files = _include_files(document, path)
    try:
        check_document(document, strict=True)
    except InvalidFieldError as error:
        field = error.field
        if field[:1] == (FILES,):
            path = files[int(field[1])]
            field = field[2:]
        where = f"{path}:{_line_of(path, field)}, {'.'.join(map(str, field))}"
        raise TraceError(error.problem, where=where, remedy="correct that field") from None
    return convert_swagger(document) if "swagger" in document else document


def normalize_document(given: Mapping[str, object]) -> dict[str, object]:
    """Return a normalized OpenAPI 3 copy of the Swagger or OpenAPI document that an application
    generates.

    Invalid fields are dropped, because the user cannot correct what a framework generates.
    """
    document = deepcopy(dict(given))
    check_document(document, strict=False)
    return convert_swagger(document) if "swagger" in document else document


def _include_files(document: dict[str, object], path: Path) -> list[Path]:
    """Copy the local files that `$ref`s name into the document, and return their paths."""
    files: list[Path] = []
    included: dict[str, object] = {}
    pending: list[tuple[object, Path]] = [(document, path)]
    while pending:
        value, source = pending.pop()
        if isinstance(value, list):
            pending += [(entry, source) for entry in value]
        if not isinstance(value, dict):
            continue
        pending += [(entry, source) for entry in value.values()]
        reference = value.get("$ref")
        if not isinstance(reference, str):
            continue
        name, _, pointer = reference.partition("#")
        target = source.parent / unquote(name) if name else source
        if "://" in name or not _is_file(target):
            continue  # the check reports it if a request needs it; nothing is downloaded
        if target.samefile(path):
            value["$ref"] = f"#{pointer}"
            continue
        index = next(
            (index for index, known in enumerate(files) if known.samefile(target)), len(files)
        )
        if index == len(files):
            files.append(target)
            included[str(index)] = read_document(target)
            pending.append((included[str(index)], target))
        value["$ref"] = f"#/{FILES}/{index}{pointer}"
    document[FILES] = included
    return files


def _is_file(path: Path) -> bool:
    """Return whether a path is a file; an invalid path is not."""
    try:
        return path.is_file()
    except OSError, ValueError:  # a name that is too long
        return False


def _line_of(path: Path, field: Field) -> int:
    """Return the line of a field, or of the nearest field above it that the file has."""
    text = read_text(path)
    if not is_yaml(path):
        return text.count("\n", 0, _json_offset(text, field)) + 1
    node = read_yaml(text, str(path))[1]
    line = 1
    for step in field:
        if node is None or node.id == "scalar":
            break
        if node.id == "sequence":
            key = node = node.value[int(step)]
        else:
            key, node = next((pair for pair in node.value if pair[0].value == step), (None, None))
        line = line if key is None else key.start_mark.line + 1
    return line


_SEPARATORS = re.compile(r"[\s,:]*")


def _json_offset(text: str, field: Sequence[str | int]) -> int:
    """Return where the value of a field begins in a valid JSON text."""
    decoder = json.JSONDecoder()

    def skip(offset: int) -> int:
        """Return the offset after any whitespace, commas and colons."""
        separators = _SEPARATORS.match(text, offset)
        return separators.end() if separators else offset

    found = skip(0)
    for step in field:
        if text[found] not in "{[":
            break
        offset = skip(found + 1)
        index = 0
        while text[offset] not in "}]":
            key: str | int = index
            if text[found] == "{":
                key, offset = decoder.raw_decode(text, offset)
                offset = skip(offset)
            if str(key) == str(step):
                break
            offset = skip(decoder.raw_decode(text, offset)[1])
            index = index + 1
        else:
            break
        found = offset
    return found
