"""Give a Compose file the variables of the shell, and record those that it names in its traces."""

from __future__ import annotations

import os
import shlex
from collections.abc import Iterator, Mapping

from demi.core.errors import TargetError
from demi.core.secrets import is_secret_variable

SETTING = "shell_variables"
"""The setting that holds them, as in `MODE=fast DB_PASSWORD`. Of a secret, it has only the name."""


class ShellVariables(Mapping[str, str]):
    """The variables that the shell supplies, which remember whether they were asked for."""

    def __init__(self, values: Mapping[str, str]) -> None:
        # `PWD` is the folder of the file, so that a target means the same from anywhere.
        self._values = {name: value for name, value in values.items() if name != "PWD"}
        self._used: dict[str, str] = {}

    def __getitem__(self, name: str) -> str:
        return self._used.setdefault(name, self._values[name])

    def __iter__(self) -> Iterator[str]:
        return iter(self._values)

    def __len__(self) -> int:
        return len(self._values)

    def format_used(self) -> str:
        """Return the value of `SETTING`."""
        used = sorted(self._used.items())
        return shlex.join(
            name if is_secret_variable(name, text) else f"{name}={text}" for name, text in used
        )


def parse_recorded(setting: str) -> ShellVariables:
    """Return the variables of a trace, with the secrets from this environment. Raises TargetError."""
    try:
        words = [word.partition("=") for word in shlex.split(setting)]
        return ShellVariables(
            {name: value if has_value else os.environ[name] for name, has_value, value in words}
        )
    except ValueError as error:
        raise TargetError(f"the setting {SETTING} of the trace is damaged: {error}") from None
    except KeyError as error:
        raise TargetError(
            f"the run was recorded with the variable {error.args[0]}, whose value no trace holds",
            remedy=f"set it again, as in: export {error.args[0]}=VALUE",
        ) from None
