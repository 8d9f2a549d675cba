"""Write the folder of a native export: the nodes' files, the plan, the script and the checker."""

from __future__ import annotations

import ast
import json
import re
import shutil
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import asdict
from pathlib import Path
from typing import Any, NamedTuple

from demi.core.quoting import visible_lines
from demi.core.redaction import STAND_IN, Secrets, known_secrets
from demi.core.secrets import is_masking
from demi.export.native import run, stand_in
from demi.export.native.attempt import list_releases
from demi.export.native.faults import TimedFault
from demi.export.native.secrets import list_files, put_stand_ins, remove_env_files
from demi.history.workloads.checker import Promises
from demi.interpose.processes.programs.program import DataServer, Server, command_of
from demi.interpose.processes.programs.project_files import (
    copy_files,
    copy_packages,
    link_node_modules,
    list_class_path,
    with_shell_words,
    write_files,
)
from demi.interpose.processes.programs.script_imports import list_script_files
from demi.interpose.processes.programs.stop_settings import read_grace_seconds, read_stop_signal

SHARED_DISK = ".shared"
MISSES_MOMENTS = "A native run may miss the moment that the failure needs:"
_SOURCES = Path(run.__file__).parents[3]
_SCRIPT = '''#!/usr/bin/env python3
"""Repeat the finding in this folder on the real kernel; see README.md."""

import sys
from pathlib import Path

if sys.version_info < (3, 15):
    sys.stderr.write("error: this needs Python 3.15 or newer\\n")
    sys.exit(2)
sys.dont_write_bytecode = True
FOLDER = Path(__file__).resolve().parent
sys.path.insert(0, str(FOLDER / "lib"))

try:
    from demi.export.native.run import main
except Exception as error:  # Python's own exit code would say that the finding was reproduced.
    sys.stderr.write("error: the folder lib is damaged: %r\\n" % error)
    sys.exit(2)

sys.exit(main(FOLDER))
'''
_README = """# A failure, repeated on the real kernel

A simulation has found this:

{finding}

`python3 run.py` starts the same servers and clients without any simulation, injects the faults below, and
checks the clients' history. It makes five attempts (`-n` changes that) and one control without faults. It
exits with 1 if an attempt has failed in the same way, with 5 if none has, which refutes nothing,
and with 2 if it cannot run. The merged output of each attempt is kept in `logs/`.

{faults}

If a fault has hit the busiest server, which is usually the leader, it hits the one that is the busiest in
the attempt. To hit the recorded servers instead, set each `busiest` in `plan.json` to `""`.
`drop` loses packets silently, and `reset` ends connections at once. `disk_point` kills a server before one
of its file operations or fails that, and `await_point` waits until the server has been started again.
`await_leader` and `await_line` wait for a log line, and move the later steps to it. From `rest_clients` to
`resume_clients`, the clients perform only each `operation`; in every fourth attempt they also keep working.

A failure here needs no trust in the simulation. **A pass refutes nothing,** because real time may not meet
the order of events that the failure needs.

## What it needs

Linux 5.12, Python 3.15 with the libraries that the operations in `nodes/client/` import, iproute2,
util-linux 2.35, unprivileged user namespaces, and these programs:

{programs}

It needs no root. Each attempt has network namespaces of its own, which no packet can leave. It can write
only to a scratch folder in this one, and cannot reach the machine's Unix sockets, named pipes or devices.
Each node has its own copy of the `folders` in `plan.json`, in which the simulated servers have written.
`plan.json` also has the commands, and `lib/` the script and the checker.

## What it holds

These files were copied into `nodes/`:

{copied}
{secrets}"""
_LEFT_OUT = """
These were left out, since they may hold secrets. If a server needs one, write it anew:

{}
"""
_STAND_INS = """
These words stand for the values of secret variables. If a server needs a real value, set a variable with
the name of that word when you start `run.py`:

{}
"""


class Contents(NamedTuple):
    """The files in `nodes/`, those that were left out, and the stand-ins of secrets."""

    copied: list[str]
    left_out: list[str]
    stand_ins: list[str]


def write_nodes(
    folder: Path, servers: Mapping[str, Server], beside: Path, addresses: Mapping[str, str]
) -> dict[str, dict[str, Any]]:
    """Write the files with which each node starts, and return the description of each."""
    (folder / "nodes").mkdir()
    nodes = {}
    for name, server in servers.items():
        own = folder / "nodes" / name
        words = _list_words(server)
        write_files(server, own, beside, addresses)
        first, *upgrades = (_write_release(one, own, beside, addresses) for one in server.releases)
        names = "|".join(rf"\b{re.escape(node)}\b" for node in servers)
        nodes[name] = {
            "address": addresses[name],
            "hostname": server.hostname or name,
            "aliases": [*server.aliases],
            "disk": SHARED_DISK if "/" in server.shared_folders else name,
            "stop_signal": int(read_stop_signal(server.stop_signal)),
            "grace": read_grace_seconds(server.stop_grace_period),
            "restart": server.restart,
            **first,
            "fatal": [getattr(pattern, "pattern", pattern) for pattern in server.fatal_patterns],
            # Servers of one kind can take each other's parts.
            "kind": sorted(set(re.sub(rf"{names}|\d+", "", " ".join(words)).split())),
        }
        if upgrades:
            nodes[name]["upgrade"] = upgrades[0]
    return nodes


def _write_release(
    server: Server, own: Path, beside: Path, addresses: Mapping[str, str]
) -> dict[str, Any]:
    """Copy the packages that a command needs, and return how it is started."""
    words = _list_words(server)
    copy_files(list_class_path(with_shell_words(words), beside), own, beside)
    copy_files(list_script_files(with_shell_words(words), beside), own, beside)
    link_node_modules(words, own, beside)
    copy_packages(with_shell_words(words), own, beside)
    command = command_of(words, own, addresses, server.environment)
    simulated = {"PATH", "GOMAXPROCS", "ERL_AFLAGS"} - server.environment.keys()
    return {
        "command": [words[0], *command.argv[1:]],
        "found_at": command.argv[0],
        "environment": {k: v for k, v in command.environment.items() if k not in simulated},
    }


def write_plan(
    folder: Path,
    nodes: Mapping[str, Mapping[str, Any]],
    faults: Sequence[TimedFault],
    promises: Promises,
    finding: Mapping[str, Any],
) -> Contents:
    """Write everything but the nodes' files, and take the secrets out of those.

    `finding` says what has failed, and when.
    """
    secrets = known_secrets() if is_masking() else Secrets({})
    left_out = remove_env_files(folder / "nodes") if is_masking() else []
    changed = put_stand_ins(folder / "nodes", secrets)
    plan = {
        **finding,
        "promises": asdict(promises),
        "faults": [fault._asdict() for fault in faults],
        "nodes": nodes,
    }
    plan = secrets.stand_ins.data(plan)
    texts = json.dumps(plan), *((folder / "nodes" / name).read_text("latin-1") for name in changed)
    words = (STAND_IN + name for name in secrets.values)
    stand_ins = [word for word in words if any(word in text for text in texts)]
    plan |= {"stand_ins": stand_ins, "files_with_stand_ins": changed}
    contents = Contents(list_files(folder / "nodes"), left_out, stand_ins)
    (folder / run.PLAN_FILE).write_text(json.dumps(plan, indent=1) + "\n", encoding="utf-8")
    (folder / "run.py").write_text(_SCRIPT, encoding="utf-8")
    rows = [
        f"{one.at:8.3f} s  {one.do} {' '.join(one.nodes)} {one.action}".rstrip() for one in faults
    ]
    if point := finding.get("point"):
        rows += "", f"The point is {point['effect']} at: {point['call']}"
        rows.append(f"It follows: {'; '.join(point['before']) or 'no other call'}")
    if missed := finding.get("missed_moments"):
        rows += "", MISSES_MOMENTS, *missed
    readme = _README.format(
        finding=_as_block([f"{finding['invariant']}: {finding['text']}"]),
        faults=_as_block(rows or ["(It needs no fault.)"]),
        programs=_as_block(
            sorted({one["command"][0] for node in nodes.values() for one in list_releases(node)})
        ),
        copied=_as_block(contents.copied),
        secrets="".join(
            text.format(_as_block(names))
            for text, names in ((_LEFT_OUT, left_out), (_STAND_INS, stand_ins))
            if names
        ),
    )
    (folder / "README.md").write_text(secrets.masks.text(readme), encoding="utf-8")
    write_library(folder / "lib")
    return contents


def write_library(library: Path) -> None:
    """Copy the parts of demi that an exported folder runs."""
    _copy_modules(run.__name__, library)
    shutil.copyfile(stand_in.__file__, library / "demi" / "__init__.py")


def _as_block(texts: Sequence[str]) -> str:
    """Return texts as a block of code, in which Markdown means nothing."""
    return "\n".join(f"    {line}" for text in texts for line in visible_lines(text).splitlines())


def _copy_modules(name: str, library: Path) -> None:
    """Copy a module of demi, with those that it imports at its top."""
    relative = Path(*name.split(".")).with_suffix(".py")
    source = _SOURCES / relative
    copy = library / relative
    if not name.startswith("demi.") or copy.exists() or not source.is_file():
        return
    copy.parent.mkdir(parents=True, exist_ok=True)
    shutil.copyfile(source, copy)
    for package in relative.parents[:-1]:
        (library / package / "__init__.py").touch()
    for module in _imported_by(ast.parse(source.read_bytes()).body):
        _copy_modules(module, library)


def _imported_by(statements: Sequence[ast.stmt]) -> Iterator[str]:
    """Yield the names of what may be modules that the statements import when they run."""
    for statement in statements:
        if isinstance(statement, ast.ImportFrom) and statement.module:
            yield statement.module
            yield from (f"{statement.module}.{alias.name}" for alias in statement.names)
        elif isinstance(statement, ast.If):
            if ast.unparse(statement.test) != "TYPE_CHECKING":
                yield from _imported_by(statement.body)
            yield from _imported_by(statement.orelse)


def _list_words(server: Server) -> list[str]:
    durable = server.durable_arguments if isinstance(server, DataServer) else ()
    return [*server.words, *durable, *server.isolation_arguments]
