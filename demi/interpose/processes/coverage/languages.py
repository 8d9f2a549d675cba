"""Recognize how the lines of a process can be watched."""

from __future__ import annotations

import os
import re
from collections.abc import Sequence
from enum import Enum, auto

from demi.interpose.processes.kernel.process import Process
from demi.interpose.processes.languages.go_monitor import is_of_go
from demi.interpose.processes.languages.go_stack import line_table
from demi.interpose.processes.languages.native_stack import Module

SHELL = re.compile(
    r"(ba|da|z)?sh|busybox|sleep|tini|env|cat|cp|mv|rm|ls|mkdir|chmod|touch|sed|grep|dirname|basename"
)
"""Shells, and the tools with which their scripts start a server."""
_INTERPRETER = re.compile(r"(pypy|beam\.smp|ruby|perl|php|lua|dotnet)[\d.]*")
"""The functions of these programs say nothing about the server that they run."""


class Language(Enum):
    """What a program is written in."""

    GO = auto()
    JAVA = auto()
    PYTHON = auto()
    NATIVE = auto()
    """C, C++ or Rust."""
    SHELL = auto()
    OTHER = auto()


def language_of(process: Process, modules: Sequence[Module]) -> Language:
    """Return the language of a process that has loaded its libraries."""
    program = os.path.basename(modules[0].path) if modules else ""
    if not program or SHELL.fullmatch(program):
        return Language.SHELL
    if program == "java":
        return Language.JAVA
    # Node is not known by its name, which many members of clusters have, too.
    is_node = "napi_module_register" in modules[0].elf.exported or any(
        "/libnode." in one.path for one in modules
    )
    if is_node or _INTERPRETER.fullmatch(program):
        return Language.OTHER
    if line_table(modules[0].elf):
        return Language.GO
    if "_PyRuntime" in find_interpreter(modules).elf.exported:
        return Language.PYTHON
    return Language.OTHER if is_of_go(process) else Language.NATIVE


def find_interpreter(modules: Sequence[Module]) -> Module:
    """Return the file that holds Python's interpreter, if the process has one."""
    return next((one for one in modules if "/libpython3" in one.path), modules[0])
