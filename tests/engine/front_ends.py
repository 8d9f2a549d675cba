"""Call the command line in this process, and read its JSON output."""

from __future__ import annotations

import io
import json
from contextlib import redirect_stderr, redirect_stdout
from dataclasses import dataclass
from typing import Any

from demi.cli.main import perform


@dataclass(frozen=True)
class Output:
    code: int
    text: str

    def all(self, kind: str) -> list[dict[str, Any]]:
        return [line for line in map(json.loads, self.text.splitlines()) if line["type"] == kind]

    @property
    def summary(self) -> dict[str, Any]:
        return self.all("summary")[-1]


def run_text(*arguments: object) -> Output:
    out = io.StringIO()
    with redirect_stdout(out), redirect_stderr(out):
        code = perform([str(argument) for argument in arguments])
    return Output(code, out.getvalue())


def run_json(*arguments: object) -> Output:
    out = io.StringIO()
    with redirect_stdout(out), redirect_stderr(io.StringIO()):
        code = perform(["--json", *map(str, arguments)])
    return Output(code, out.getvalue())
