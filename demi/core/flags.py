"""Read the flags that users give. Python alone would take the text `no` for true."""

from __future__ import annotations

from collections.abc import Callable
from functools import wraps

from demi.core.errors import TargetError, user_line

TRUTH_WORDS = {
    **dict.fromkeys(("true", "yes", "y", "on", "1"), True),
    **dict.fromkeys(("false", "no", "n", "off", "0"), False),
}


def parse_flag(name: str, value: object) -> bool:
    """Return what the value of a flag means. Raise TargetError for a text that is neither yes nor no."""
    if not (isinstance(value, str) and value):
        return bool(value)
    if (meaning := TRUTH_WORDS.get(value.strip().lower())) is None:
        what = f"{name}={value[:100]!r} is no truth value"
        raise TargetError(what, where=user_line(), remedy="write true or false")
    return meaning


def parses_flags[**Arguments, Result](
    function: Callable[Arguments, Result],
) -> Callable[Arguments, Result]:
    """Let a public function take a word for each keyword argument that is annotated as `bool`."""
    annotations = function.__annotations__.items()
    flags = [name for name, kind in annotations if kind in ("bool", "bool | None")]

    @wraps(function)
    def call(*arguments: Arguments.args, **options: Arguments.kwargs) -> Result:
        for name in flags:
            if isinstance(options.get(name), str):
                options[name] = parse_flag(name, options[name])
        return function(*arguments, **options)

    return call
