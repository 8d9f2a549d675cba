"""Read an HTML page as a browser's user would: its links, its CSRF token, and its forms, filled in."""

from __future__ import annotations

import re
from dataclasses import dataclass, field
from html.parser import HTMLParser
from urllib.parse import urljoin, urlsplit

WORDS = ("ann", "bob")
"""The two sample words. So few make it likely that two requests are about the same thing."""
PASSWORD = "Secret-1-pass"

_FORMATS = {
    "email": "{word}@example.com",
    "date": "2030-01-0{n}",
    "date-time": "2030-01-0{n}T10:00:00Z",
    "datetime-local": "2030-01-0{n}T10:00",
    "time": "10:0{n}:00Z",
    "clock": "1{n}:00",
    "duration": "PT{n}H",
    "uri": "http://example.com/{word}",
    "url": "http://example.com/{word}",
    "hostname": "{word}.example.com",
    "ipv4": "10.0.0.{n}",
    "ipv6": "fd00::{n}",
    "uuid": "00000000-0000-4000-8000-00000000000{n}",
    "uuid4": "00000000-0000-4000-8000-00000000000{n}",
    "password": PASSWORD,
    "tel": "+4930123456{n}",
    "isbn": "978014044913{n}",
    "currency": "EUR",
    "color": "#00000{n}",
    "timezone": "UTC",
    "decimal": "{n}",
    "number": "{n}",
    "range": "{n}",
}
_FORMAT_BY_WORD = {
    "email": "email",
    "mail": "email",
    "url": "uri",
    "uri": "uri",
    "link": "uri",
    "website": "uri",
    "password": "password",
    "passwd": "password",
    "timezone": "timezone",
    "tz": "timezone",
    "datetime": "date-time",
    "date": "date",
    "time": "clock",
    "phone": "tel",
    "isbn": "isbn",
    "currency": "currency",
    "color": "color",
    "amount": "number",
    "price": "number",
}
_LATER = re.compile(r"(^|_)(to|end|ends|until|finish|out|due|return|stop|expir)")


def format_for_name(name: str) -> str:
    """Guess the format of a string from the words of its field's name."""
    words = [word.lower() for word in re.findall(r"[A-Z]?[a-z]+|[A-Z]+", name)]
    return next((_FORMAT_BY_WORD[word] for word in reversed(words) if word in _FORMAT_BY_WORD), "")


def sample_text(text_format: str, name: str, variant: int) -> str:
    """Return one of the two sample strings of a JSON Schema format or an HTML input type."""
    template = _FORMATS.get(text_format, "{word}")
    if "2030" in template:  # a period ends after it begins
        variant = int(_LATER.search(name.lower()) is not None)
    return template.format(word=WORDS[variant], n=variant + 1)


CSRF_FIELD = re.compile(r"csrf|xsrf|authenticity_token|^_token$|^nonce$|verificationtoken", re.I)
_CSRF_IN_SCRIPT = re.compile(r"""[cx]srf[\w-]*["']?\s*[:=]\s*["']([\w.:+/=-]{16,})["']""", re.I)
_CONTROLS = ("input", "select", "textarea", "button")
_LINK_ATTRIBUTES = re.compile(r"href|action|formaction|hx-\w+|data-[\w-]*url")


@dataclass(slots=True)
class Control:
    """An input, select, textarea or button of a form."""

    name: str
    kind: str
    values: list[str]
    """What the browser would send untouched."""
    choices: list[str] = field(default_factory=list)
    required: bool = False


@dataclass(slots=True)
class Form:
    """A form that is sent by POST."""

    action: str
    multipart: bool
    controls: list[Control] = field(default_factory=list)

    def fill(self, variant: int, everything: bool) -> dict[str, list[str]]:
        """Return the fields as submitted with the first button, with blanks filled in.

        Unless `everything`, only blanks that are marked as required are filled.
        """
        fields: dict[str, list[str]] = {}
        buttons = [control for control in self.controls if control.kind == "submit"]
        for control in self.controls:
            values = control.values
            if control.kind == "submit" and control is not buttons[0]:
                continue
            is_blank = not any(values) and control.kind not in ("hidden", "submit")
            if is_blank and (control.required or (everything and control.kind != "file")):
                values = control.choices[:1] or _typed_into(control, variant)
            if values:
                fields[control.name] = values
        return fields


def _typed_into(control: Control, variant: int) -> list[str]:
    """Return the values that a user would enter into an empty form control."""
    if control.kind in ("select", "checkbox", "radio"):
        return control.values
    kind = "clock" if control.kind == "time" else control.kind
    return [
        sample_text(
            kind if kind in _FORMATS else format_for_name(control.name), control.name, variant
        )
    ]


class Page(HTMLParser):
    """The links, forms and CSRF token of the HTML page at a path."""

    def __init__(self, path: str, text: str) -> None:
        """Parse the HTML `text` served at `path`. Malformed markup ends the parse, and what preceded it
        is kept.
        """
        super().__init__()
        self.path = path
        self.links: list[str] = []
        self.forms: list[Form] = []
        self.csrf_token = ""
        self._form: Form | None = None
        self._open: Control | None = None
        try:
            self.feed(text)
        except AssertionError, ValueError:  # malformed markup; what came before it is kept
            self._form = None
        if not self.csrf_token and (match := _CSRF_IN_SCRIPT.search(text)):
            self.csrf_token = match[1]

    def handle_starttag(self, tag: str, attrs: list[tuple[str, str | None]]) -> None:
        """Collect the links, CSRF token, form or form field that a start tag holds."""
        attributes = {name: value or "" for name, value in attrs}
        for key, value in attributes.items():
            if _LINK_ATTRIBUTES.fullmatch(key) and tag != "link":
                self.links.append(self._absolute(value))
        name = attributes.get("name", "")
        if tag in ("input", "meta") and CSRF_FIELD.search(name) and "param" not in name:
            self.csrf_token = (
                attributes.get("value") or attributes.get("content") or self.csrf_token
            )
        if tag == "form":
            action = self._absolute(attributes.get("action", ""))
            self._form = Form(action, "multipart" in attributes.get("enctype", ""))
            if attributes.get("method", "").lower() == "post":
                self.forms.append(self._form)
        elif tag == "option" and self._open is not None:
            value = attributes.get("value", "")
            self._open.choices += [value] if value else []
            self._open.values += [value] if "selected" in attributes else []
        elif tag in _CONTROLS and self._form is not None and name and "disabled" not in attributes:
            self._add_control(self._form, tag, attributes)

    def _add_control(self, form: Form, tag: str, attributes: dict[str, str]) -> None:
        """Add an input, select, textarea or button to a form, grouping checkboxes and radios by name."""
        kind = attributes.get("type", {"input": "text", "button": "submit"}.get(tag, tag)).lower()
        name = attributes["name"]
        required = "required" in attributes
        if kind in ("checkbox", "radio"):
            control = next((known for known in form.controls if known.name == name), None)
            if control is None:
                control = Control(name, kind, [], required=required or kind == "radio")
                form.controls.append(control)
            control.choices.append(attributes.get("value", "on"))
            control.values += control.choices[-1:] if "checked" in attributes else []
        elif kind not in ("button", "reset", "image"):
            values = [] if kind in ("select", "file") else [attributes.get("value", "")]
            form.controls.append(Control(name, kind, values, required=required))
            self._open = form.controls[-1] if tag in ("select", "textarea") else None

    def handle_data(self, data: str) -> None:
        """Take the text inside a `textarea` as its value."""
        if self._open is not None and self._open.kind == "textarea":
            self._open.values = [data.strip()]

    def handle_endtag(self, tag: str) -> None:
        """Close the open form or field; a `select` without a selection gets its first option."""
        if tag == "form":
            self._form = None
        elif tag in ("select", "textarea") and self._open is not None:
            if tag == "select" and not self._open.values:  # a browser selects the first option
                self._open.values = self._open.choices[:1]
            self._open = None

    def _absolute(self, link: str) -> str:
        """Return the path of a link, resolved against this page."""
        try:
            return urlsplit(urljoin(self.path, link)).path
        except ValueError:
            return self.path
