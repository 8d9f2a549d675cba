"""Read what a page has posted. A value that is not accepted is refused, and never changed."""

from __future__ import annotations

from urllib.parse import parse_qsl

from starlette.requests import Request

from demi.core.errors import UsageError
from demi.core.formatting import count

TEXT_MAX = 10_000
"""The characters of a note or of a link."""
BODY_MAX = 1_000_000
"""The bytes of a form. One character takes up to twelve."""
Form = dict[str, str]


class FormError(UsageError):
    """A form was refused because of its values."""


async def read_form(request: Request) -> Form:
    """Return the fields of a posted form, with a line feed for each line break. Raise FormError."""
    body = b""
    async for part in request.stream():
        body += part
        if len(body) > BODY_MAX:
            raise FormError(
                f"a form may have at most {count(BODY_MAX)} bytes", remedy="shorten the text"
            )
    fields = parse_qsl(body.decode("utf-8", "replace"), keep_blank_values=True)
    for name, value in fields:
        if "\0" in value:  # No argument of a process can hold it.
            raise FormError(f"the field {name} has a null character", remedy="remove it")
    return {name: value.replace("\r\n", "\n") for name, value in fields}


def read_text(form: Form, name: str, noun: str) -> str:
    """Return a field without the spaces around it. Raise FormError if it is too long."""
    text = form.get(name, "").strip()
    if len(text) > TEXT_MAX:
        raise FormError(
            f"the {noun} has {count(len(text))} characters, and may have {count(TEXT_MAX)}",
            remedy="shorten it and save again, since nothing was saved",
        )
    return text


def is_edited(form: Form, name: str) -> bool:
    """Return whether a field differs from the value with which its page has shown it.

    Another page may have saved a newer value since, which an unedited field must not replace.
    """
    return form.get(name, "") != form.get(f"shown_{name}", "")
