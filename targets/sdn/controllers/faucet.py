"""Run an unmodified c65faucet from a YAML configuration, in process or as a child process.

In process, two things are replaced: its loggers write no files, and its `hash` is the same in every
run, because it iterates over sets and derives host timeouts from `hash(address)`.
"""

from __future__ import annotations

import json
import sys
import types
from collections.abc import Mapping
from hashlib import blake2b
from pathlib import Path
from typing import Any

from demi.core.errors import TargetError
from demi.interpose.threads.program import Program
from demi.targets.sdn.controllers.black_box import BlackBox
from demi.targets.sdn.controllers.in_process import InProcess

PORT = 6653
_OPTIONS = ["--ryu-config-file", "", "--ryu-ofp-listen-host"]


def _environ(config: str | Path, log: str) -> dict[str, str]:
    """Return Faucet's environment variables for a configuration file.

    Raises TargetError if it is missing.
    """
    path = Path(config)
    if not path.is_file():
        raise TargetError(
            f"the configuration file {path} does not exist",
            remedy="give the path of a faucet YAML file",
        )
    return {
        "FAUCET_CONFIG": str(path.resolve()),
        "FAUCET_LOG": log,
        "FAUCET_EXCEPTION_LOG": log,
        "FAUCET_PROMETHEUS_PORT": "9302" if not log else "0",
        "FAUCET_PROMETHEUS_ADDR": "127.0.0.1",
        "FAUCET_CONFIG_STAT_RELOAD": "0",
        "FAUCET_EVENT_SOCK": "0",
    }


def _prepare(modules: Mapping[str, types.ModuleType]) -> None:
    """Patch Faucet's modules so that they write no log files and hash deterministically."""
    logging: Any = modules["logging"]

    def get_logger(name: str, file: str, level: object, propagate: object) -> object:
        """Return a logger without a file handler, in place of Faucet's `get_logger`."""
        logger = logging.getLogger(name)
        logger.setLevel(level)
        return logger

    vars(modules["faucet.valve"])["Valve"].__hash__ = lambda valve: valve.dp.dp_id
    plain = vars(modules["faucet.valve_util"])["get_logger"]
    for name, module in modules.items():
        if not name.startswith("faucet"):
            continue
        vars(module)["hash"] = _stable_hash
        if vars(module).get("get_logger") is plain:
            vars(module)["get_logger"] = get_logger


def _stable_hash(thing: object) -> int:
    """Hash a value; strings and frozen sets of strings do not depend on `PYTHONHASHSEED`."""
    if isinstance(thing, frozenset) and all(isinstance(word, str) for word in thing):
        thing = "\n".join(sorted(thing))
    if not isinstance(thing, str):
        return hash(thing)
    return int.from_bytes(blake2b(thing.encode(), digest_size=7).digest(), "big")


def _apps(modules: Mapping[str, types.ModuleType]) -> Mapping[str, object]:
    """Return Faucet's running application objects by class name."""
    manager: Any = modules["c65of.app"]
    found = getattr(manager.AppManager.get_instance(), "applications", {})
    return {type(app).__name__: app for app in found.values()} if isinstance(found, dict) else {}


def in_process(name: str, config: str | Path) -> InProcess:
    """Create a Faucet controller that runs deterministically inside this process."""
    options = [*_OPTIONS, "0.0.0.0"]
    program = Program(
        "demi.targets.sdn.controllers.faucet_main:main",
        packages=(
            "faucet",
            "c65of",
            "beka",
            "chewie",
            "prometheus_client",
            "demi.targets.sdn.controllers.faucet_main",
        ),
        environ={**_environ(config, ""), "DEMI_FAUCET_OPTIONS": json.dumps(options)},
        late=False,
        imports=("faucet.faucet", "c65of.controller", "faucet.prom_client"),
        prepare=_prepare,
    )
    return InProcess(name, program, PORT, _apps)


def black_box(name: str, config: str | Path) -> BlackBox:
    """Create a Faucet controller that runs as a child process."""
    command = [
        sys.executable,
        "-m",
        "faucet",
        *_OPTIONS,
        "127.0.0.1",
        "--ryu-ofp-tcp-listen-port",
        "{port}",
    ]
    return BlackBox(name, command, environ=_environ(config, "STDERR"))
