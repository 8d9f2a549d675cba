"""RabbitMQ: one server, and a client that publishes messages with confirms and reads the queue.

A queue that is `durable` comes back after a crash, but only with messages that were published as
persistent; others are gone, though the server has confirmed them.  With `persistent=true` none is lost.
"""

from __future__ import annotations

import re
import shlex
from os.path import dirname
from pathlib import Path

from demi.core.events import Wait
from demi.interpose.processes.program import Server
from demi.servers.installed import require_program
from demi.targets.acknowledged import acknowledged


def _client(persistent: bool) -> Server:
    """Describe a client node that publishes persistent or transient messages."""
    return Server(environment={"PERSISTENT": str(persistent)})


_START = """
export RABBITMQ_MNESIA_BASE=$PWD/data RABBITMQ_CONFIG_FILE=$PWD/rabbit.conf
if [ "$ERL_AFLAGS" ]; then
    export RABBITMQ_LOG_BASE=$PWD/log RABBITMQ_ENABLED_PLUGINS_FILE=$PWD/enabled_plugins
{few_plugins}fi
exec "$0"
"""
"""demi sets ERL_AFLAGS except when it replays a trace of an earlier release, which needs the old start."""
_FEW_PLUGINS = """    [ -d plugins ] || (mkdir plugins && ln -s {folders} plugins)
    export RABBITMQ_PLUGINS_DIR=$PWD/plugins ERL_AFLAGS="$ERL_AFLAGS -env ERL_LIBS $PWD/plugins"
"""
"""Erlang looks for each module in the folder of every installed plugin, which is most of a start's cost."""
_DEBIAN = {"/usr/sbin/rabbitmq-server": "/usr/lib/rabbitmq/bin/rabbitmq-server"}
"""Debian's wrapper script changes the user and the folder and hides the log, so it is bypassed."""


def _required_libraries(program: str) -> list[str]:
    """Return the folders of the Erlang applications that the server depends on, or none if not found."""
    plugins = Path(program).resolve().parent.parent / "plugins"
    unused = {path.stem: path for path in plugins.glob("*/ebin/*.app")}
    required, pending = [], ["rabbit"]
    while pending:
        if (path := unused.pop(pending.pop(), None)) is not None:
            required.append(str(path.parent.parent))
            lists = re.findall(r"applications,\s*\[(.*?)\]", path.read_text("utf-8"), re.DOTALL)
            pending += re.findall(r"\w+", " ".join(lists))
    return sorted(required)


def _server() -> Server:
    """Describe the RabbitMQ server, with its data in the node's own folder."""
    program = require_program("rabbitmq-server")
    program = _DEBIAN.get(program, program)
    folders = shlex.join(_required_libraries(program))
    script = _START.format(few_plugins=_FEW_PLUGINS.format(folders=folders) if folders else "")
    return Server(
        ["sh", "-c", script, program],
        files={"rabbit.conf": "loopback_users = none\n"},
        environment={
            "PATH": f"{dirname(program)}:/usr/sbin:/usr/bin:/sbin:/bin",
            "RABBITMQ_LOGS": "-",
            "RABBITMQ_NODENAME": "rabbit@localhost",
        },
        shows={"ready": "completed with"},
    )


target = acknowledged(
    __file__,
    "rabbitmq",
    __doc__,
    {"m1": _server},
    faults={"crash": ["m1"]},
    loses=("lost_message", "a crash destroys a message that was confirmed", {"persistent": False}),
    client=_client,
    settings={"persistent": False},
    prefix=[Wait(seconds=30)],
    items=(2, 4),
    steps=1500,
    wait=Wait(seconds=30),
)
