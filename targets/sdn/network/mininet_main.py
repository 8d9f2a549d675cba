"""Run a Mininet script confined, and print the network that it describes as JSON.

    python -m demi.targets.sdn.network.mininet_main FILE [NAME,ARGUMENT,KEY=VALUE]

The kernel keeps the script from changing files and from reaching servers. Where it cannot, Python's audit
hooks still refuse that. The script's commands are skipped.
"""

from __future__ import annotations

import ast
import builtins
import contextlib
import io
import json
import os
import runpy
import subprocess
import sys
import time
import traceback
from collections.abc import Callable
from pathlib import Path
from typing import Any

from demi.interpose.python.confined import confine_to_reading
from demi.targets.sdn.network import mininet_recorder as recorder
from demi.targets.sdn.network.mininet_recorder import Anything, Finished, Mininet, Topo

_REFUSED = (
    *("os.exec", "os.fork", "os.posix_spawn", "os.spawn", "os.system", "subprocess.", "os.kill"),
    *("os.remove", "os.rename", "os.rmdir", "os.mkdir", "os.link", "os.symlink", "os.truncate"),
    *(
        "os.chmod",
        "os.chown",
        "os.utime",
        "shutil.",
        "socket.connect",
        "socket.bind",
        "socket.send",
    ),
)
_WRITES = os.O_WRONLY | os.O_RDWR | os.O_CREAT | os.O_TRUNC


def _refuse_changes(event: str, arguments: tuple[Any, ...]) -> None:
    """Raise PermissionError for an audited call that would act on the outside."""
    is_write = event == "open" and arguments[2] & _WRITES and arguments[0] != os.devnull
    if is_write or event.startswith(_REFUSED):
        raise PermissionError(f"demi does not let a topology change anything ({event})")


def _skip_commands() -> None:
    """Replace what runs commands, writes files, waits or asks the user."""

    def skipping(result: object) -> Callable[..., object]:
        """Return a function that records a command and returns `result`."""
        return lambda *words, **options: recorder.skip_command(*words[:1]) or result

    vars(os).update(
        system=skipping(0), popen=skipping(Anything()), geteuid=lambda: 0, getuid=lambda: 0
    )
    vars(subprocess).update(dict.fromkeys(("call", "check_call"), skipping(0)))
    vars(subprocess).update(dict.fromkeys(("run", "Popen"), skipping(Anything())))
    vars(subprocess).update(check_output=skipping(b""), getoutput=skipping(""))
    vars(time)["sleep"] = _sleep
    vars(os).update(mkdir=lambda *args, **options: None)
    vars(builtins).update(input=recorder.finish, open=_open_without_writing)


def _open_without_writing(file: Any, mode: str = "r", *args: Any, **options: Any) -> Any:
    """Open a file. What a script writes, such as its log, is thrown away."""
    writes = not isinstance(file, int) and set(mode) & set("wax+")
    return io.open(os.devnull if writes else file, mode, *args, **options)  # noqa: UP020


def _sleep(seconds: float) -> None:
    """Return at once, or end a script that waits for a network which it has built."""
    if any(network.plan.link_list for network in recorder.NETWORKS):
        raise Finished


def _value(word: str) -> object:
    """Read an argument of a topology as `mn --topo` does: as a number if it is one."""
    with contextlib.suppress(ValueError, SyntaxError):
        return ast.literal_eval(word)
    return word


def _build(path: Path, choice: str) -> Mininet:
    """Return the network that a file offers in `topos`, builds as a script, or defines as its one class."""
    names: dict[str, Any] = {}
    with contextlib.suppress(Finished):
        names = runpy.run_path(str(path), run_name=path.stem)
    offered = dict(names.get("topos", {}))
    if not (offered or choice or recorder.NETWORKS):
        with contextlib.suppress(Finished, SystemExit):
            runpy.run_path(str(path), run_name="__main__")
    if recorder.NETWORKS and not choice:
        return recorder.NETWORKS[0]
    classes = {
        name: value
        for name, value in names.items()
        if isinstance(value, type) and issubclass(value, Topo) and value.__module__ == path.stem
    }
    offered = offered or classes
    name, *words = choice.split(",")
    if not offered:
        raise LookupError("it builds no topology")
    if name not in offered and (name or len(offered) > 1):
        raise LookupError(f"choose one of its topologies: {', '.join(offered)}")
    options = {key: _value(text) for key, _, text in (w.partition("=") for w in words) if text}
    make = offered[name or next(iter(offered))]
    return Mininet(make(*(_value(word) for word in words if "=" not in word), **options))


def _describe(path: Path, choice: str) -> dict[str, object]:
    """Return the network of a file as JSON data, or the error and its line."""
    try:
        network = _build(path, choice)
    except (Exception, SystemExit, Finished) as error:
        frames = traceback.extract_tb(error.__traceback__)
        lines = [frame.lineno for frame in frames if frame.filename == str(path)]
        text = f"{type(error).__name__}: {error}" if lines else str(error)
        return {"error": text, "line": lines[-1] if lines else 0}
    return {
        "hosts": {host.name: host.params for host in network.hosts},
        "switches": {switch.name: switch.params for switch in network.switches},
        "links": network.plan.link_list,
        "ip_base": network.ip_base,
        "static_arp": network.has_static_arp,
        "commands": recorder.COMMANDS,
    }


def main() -> None:
    """Describe the file that the command line names."""
    path = Path(sys.argv[1])
    choice = sys.argv[2]
    confine_to_reading()
    result = os.fdopen(os.dup(1), "w")
    os.dup2(2, 1)  # What the script prints is no part of the result.
    sys.argv = [str(path)]
    sys.path.insert(0, str(path.parent))
    sys.dont_write_bytecode = True
    recorder.install()
    _skip_commands()
    sys.addaudithook(_refuse_changes)
    with result:
        json.dump(_describe(path, choice), result, default=str)
    os._exit(0)  # The script may have left threads and exit handlers.


if __name__ == "__main__":
    main()
