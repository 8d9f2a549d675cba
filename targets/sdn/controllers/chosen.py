"""Create the controllers that a configuration names.

    app=learning       an os-ken application from `targets/sdn/apps`
    app=mine.py        your own Ryu or os-ken application
    app=pox/pox.py     POX, with its components in `options`
    app=faucet         c65faucet, with a configuration generated from the topology
    app=faucet.yaml    c65faucet with this configuration
    command=WORDS      any program that listens on `{port}`, on the simulated machine or as a black box

An application with an option `cabling` receives the hosts and links as JSON. In a command line,
`{name}`, `{others}` and `{store}` stand for the controller's name, the others' names and a shared
folder, and `{config}` for the file that has the current one of `configs`.
"""

from __future__ import annotations

import re
import shlex
from collections.abc import Callable, Mapping
from functools import partial
from hashlib import blake2b
from importlib import metadata
from pathlib import Path

from demi.confinement.scope import confine_target
from demi.core.errors import TargetError, nearest
from demi.core.target import Config
from demi.targets.sdn.controllers import pox
from demi.targets.sdn.controllers.faucet_config import written_for
from demi.targets.sdn.controllers.in_process import SEND_SECONDS, InProcess
from demi.targets.sdn.controllers.interface import Controller
from demi.targets.sdn.controllers.reconfigured import (
    Configurations,
    Reconfigured,
    read_configurations,
)
from demi.targets.sdn.network.topology import find_topology
from demi.targets.sdn.settings import FAUCET, YAML, has_real_hosts, has_virtual_time, is_faucet
from demi.targets.sdn.store import Store

APPS = Path(__file__).parent.parent / "apps"
WAYS = ("in-process", "black-box")
_CABLING = re.compile(r"""Opt\(\s*["']cabling["']""")  # an application that asks where cables lead


def chosen(config: Config, store: Store) -> list[Controller]:
    """Create the configured controllers, which differ only in name. Raises TargetError."""
    _check_settings(config)
    if config["command"] and has_virtual_time(config):
        return _process_controllers(config)
    if not config["command"] and config["controller"] == WAYS[0]:
        confine_target()  # It precedes the store, whose folder must be one that may be written.
    configurations = Configurations(config["configs"], store) if config["configs"].strip() else None
    path = str(configurations.path) if configurations else ""
    controllers = _create(config, store, path)
    for controller in controllers:
        if isinstance(controller, InProcess):
            controller.send_seconds = SEND_SECONDS
    return [Reconfigured(one, configurations) if configurations else one for one in controllers]


def _check_settings(config: Config) -> None:
    way = config["controller"]
    command = config["command"]
    if way not in WAYS:
        raise TargetError(f"there is no controller {way!r}", remedy="known: " + ", ".join(WAYS))
    if config["controllers"] < 1:
        raise TargetError(
            "a network needs at least one controller", remedy="set controllers to 1 or more"
        )
    is_told = is_faucet(config) or "{config}" in config["options"] + command
    if config["configs"].strip() and not is_told:
        remedy = "write {config} in --options or --command, where its configuration file goes"
        raise TargetError("configs: the controller is not told of these files", remedy=remedy)
    if command and "{port}" not in command:
        raise TargetError(
            "the controller's command has no placeholder for its port",
            where=command,
            remedy="write {port} where its OpenFlow port goes",
        )


def _list_names(config: Config) -> list[str]:
    return [f"c{number + 1}" for number in range(config["controllers"])]


def _name_placeholders(name: str, names: list[str]) -> dict[str, str]:
    return {"{name}": name, "{others}": ",".join(other for other in names if other != name)}


def _process_controllers(config: Config) -> list[Controller]:
    """Create controllers that run the user's command on the simulated machine."""
    from demi.interpose.processes.programs.program import split_command  # These need Linux.
    from demi.targets.sdn.controllers.machines import PORT, ControllerMachines
    from demi.targets.sdn.controllers.process import ControllerGroup

    names = _list_names(config)
    commands = {}
    for name in names:
        here = {**_name_placeholders(name, names), "{port}": str(PORT)}
        words = split_command(config["command"])
        commands[name] = [_expand_placeholders(word, here) for word in words]
    contents, suffix = read_configurations(config["configs"])
    return [*ControllerGroup(ControllerMachines(commands, contents, suffix)).members]


def _create(config: Config, store: Store, configuration: str) -> list[Controller]:
    """Create the controllers. `configuration` is the file that changes with a reload, or empty."""
    way = config["controller"]
    app = config["app"]
    command = config["command"]
    names = _list_names(config)
    shared = store.path if "{store}" in config["options"] + command else ""

    def expand(words: list[str], name: str) -> list[str]:
        """Expand the placeholders in the arguments for the controller `name`."""
        here = {**_name_placeholders(name, names), "{store}": shared, "{config}": configuration}
        return [_expand_placeholders(word, here) for word in words]

    if command:
        from demi.targets.sdn.controllers.black_box import BlackBox

        return [BlackBox(name, expand(shlex.split(command), name)) for name in names]
    if configuration and is_faucet(config):
        return _faucets(way, configuration, names)
    if app == FAUCET:
        text = written_for(find_topology(config["topology"]))
        app = store.file(f"{blake2b(text.encode(), digest_size=8).hexdigest()}.yaml", text)
    if app.endswith(YAML):
        return _faucets(way, app, names)
    if pox.is_launcher(Path(app)):
        if way != WAYS[0]:
            remedy = f'pass --command "python {app} openflow.of_01 --port={{port}} COMPONENTS"'
            raise TargetError("as a black box, POX needs a command", remedy=remedy)
        words = shlex.split(config["options"])
        return [pox.in_process(name, Path(app), expand(words, name)) for name in names]
    options = ["--variant", config["variant"]] if config["variant"] else []
    options += ["--observe-links"] if config["probes"] else []
    path = _application(app)
    if is_told_of_network(config):
        options += ["--cabling", find_topology(config["topology"]).cabling()]
    options += shlex.split(config["options"])
    from demi.targets.sdn.controllers import osken

    if (
        has_real_hosts(config)
        and "observe-links" not in str(options)
        and osken.uses_discovery(path)
    ):
        options.append("--observe-links")
    inside = partial(
        osken.in_process,
        kill=config["hub_kill"],
        goes_on=config["exceptions"] == "log",
    )
    hold: Callable[..., Controller] = inside if way == WAYS[0] else osken.black_box
    return [hold(name, [path], expand(options, name), shared) for name in names]


def is_told_of_network(config: Config) -> bool:
    """Return whether the controller is started with a description of the topology."""
    app = config["app"]
    if config["command"] or app.endswith(YAML) or (app == FAUCET and config["configs"]):
        return False
    if app == FAUCET:
        return True
    path = _application(app)
    return bool(_CABLING.search(path.read_text("utf-8", "replace") if path.is_file() else ""))


def _expand_placeholders(word: str, here: Mapping[str, str]) -> str:
    """Replace each placeholder in an argument by its value."""
    for name, text in here.items():
        word = word.replace(name, text)
    return word


def _faucets(way: str, app: str, names: list[str]) -> list[Controller]:
    """Create a Faucet controller for each name, in process or as a child process."""
    from demi.targets.sdn.controllers import faucet

    hold: Callable[..., Controller] = faucet.in_process if way == WAYS[0] else faucet.black_box
    return [hold(name, app) for name in names]


def _application(app: str) -> Path:
    """Return the file of a built-in or user-supplied application.

    Raises TargetError for an unknown name.
    """
    if app.endswith(".py"):
        return Path(app)
    path = APPS / f"{app}.py"
    if not app.isidentifier() or not path.is_file():
        own = [path.stem for path in APPS.glob("*.py") if path.stem != "__init__"]
        known = sorted([*own, FAUCET])
        raise TargetError(
            f"there is no built-in controller application called {app!r}",
            remedy=f"{nearest(app, known)}; or give a file that ends in .py",
        )
    return path


def version(config: Config) -> str:
    """Return the name and version of the controller framework under test, or "" if unknown."""
    if config["command"] or pox.is_launcher(Path(config["app"])):
        return ""
    package = "c65faucet" if is_faucet(config) else "os-ken"
    try:
        return f"{package} {metadata.version(package)}"
    except metadata.PackageNotFoundError:
        return ""
