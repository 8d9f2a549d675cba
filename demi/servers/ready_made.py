"""Start installed servers by name, without root and with their data in the node's own folder."""

from __future__ import annotations

import os
import re
import shlex
from collections.abc import Callable, Mapping, Sequence
from dataclasses import fields, replace
from functools import partial
from pathlib import Path
from typing import NamedTuple

from demi.authoring.scripts import READY, ReadyMadeServer
from demi.core.errors import TargetError, nearest, user_frame, user_line
from demi.core.text_files import read_text
from demi.interpose.processes.programs.program import Server
from demi.servers.data_folders import Data
from demi.servers.databases import DATABASES, MARIADB, MYSQL, POSTGRES
from demi.servers.installed import installed, require_program
from demi.servers.kafka import kafka_server


def server(
    name: str, *arguments: str, schema: str = "", user: str = "", database: str = ""
) -> Server:
    """Describe an installed server on its usual port, as a node of `demi.processes`.

    The target's other programs start once it is ready. They reach it at `localhost`, and get its address
    in the usual variables, such as `REDIS_URL`. Raises TargetError if it is not installed.

    Args:
        name: `postgres`, `mysql`, `mariadb`, `redis`, `valkey`, `rabbitmq`, `zookeeper`, `etcd`, `nats`,
            `mongodb` or `kafka`.
        arguments: Further arguments of its command. For RabbitMQ, ZooKeeper and Kafka, lines of its
            configuration file.
        schema: For an SQL server: the statements that create its initial tables and rows, or the name of
            a `.sql` file with them, relative to the target.
        user: For PostgreSQL: the name of the superuser, by default `postgres`. Any password is accepted.
        database: For an SQL server: the name of the database, by default the user's or `demi`.
    """
    known = str(name).lower()
    recipe = RECIPES.get(_OTHER_NAMES.get(known, known))
    if recipe is None:
        raise TargetError(
            f"demi has no ready-made server called {name!r}"[:200],
            where=user_line(),
            remedy=f"{nearest(known, RECIPES)}; demi.Server(COMMAND) starts any other",
        )
    if not all(isinstance(text, str) for text in (*arguments, schema, user, database)):
        remedy = 'as in demi.server("redis", "--timeout", "5")'
        raise TargetError(
            "the arguments of a server must be strings", where=user_line(), remedy=remedy
        )
    if (schema or user or database) and not recipe.default_data.database:
        remedy = "leave out schema, user and database"
        raise TargetError(f"{name} is not an SQL server", where=user_line(), remedy=remedy)
    frame = user_frame()
    schema = read_schema(schema, Path(frame.f_code.co_filename).parent if frame else Path())
    usual = recipe.default_data
    data = Data(user or usual.user, database or (usual.user and user) or usual.database, schema)
    try:
        plain = recipe.describe(data, arguments)
    except TargetError as error:
        # Without a place, the loader of a target would take it for a mistake in the target's code.
        raise TargetError(
            error.what, where=error.where or user_line(), remedy=error.remedy
        ) from None
    variables = {
        variable: value.replace("{user}", data.user).replace("{database}", data.database)
        for variable, value in recipe.client_environment.items()
    }
    own = {entry.name: getattr(plain, entry.name) for entry in fields(plain)}
    is_chosen = not set(arguments).isdisjoint(recipe.durable_arguments[:1])
    own["durable_arguments"] = () if is_chosen else recipe.durable_arguments
    return ReadyMadeServer(**{**own, "shows": {READY: recipe.ready}}, client_environment=variables)


def read_schema(schema: str, folder: Path) -> str:
    """Return the statements of a schema, which may be the name of a file. Raises TargetError."""
    is_file_name = re.fullmatch(r"[^\n;]*\.(sql|ddl)", schema, re.IGNORECASE) and "--" not in schema
    return read_text(folder / schema, TargetError) if is_file_name else schema


class Recipe(NamedTuple):
    """How to start one kind of server, and how its clients find it."""

    describe: Callable[[Data, Sequence[str]], Server]
    ready: str
    """A pattern for the line that it prints once it accepts clients."""
    client_environment: Mapping[str, str]
    default_data: Data = Data()
    durable_arguments: Sequence[str] = ()
    """The option and its value without which a restart would empty it."""


_QUIET_POSTGRES = (
    *("--autovacuum=off", "--bgwriter_delay=10000", "--wal_writer_delay=10000"),
    *("--checkpoint_timeout=1h", "--max_logical_replication_workers=0"),
)
"""Periodic work would be most of the events. None of this changes what a commit promises."""


def _postgres(data: Data, arguments: Sequence[str]) -> Server:
    return POSTGRES.server(data, [*_QUIET_POSTGRES, *arguments])


def _mysql(data: Data, arguments: Sequence[str]) -> Server:
    """Describe MySQL, or MariaDB where that is installed under its name, as in Debian."""
    path = installed(MYSQL.program)
    is_mariadb = "mariadb" in os.path.realpath(path) if path else installed(MARIADB.program)
    return (MARIADB if is_mariadb else MYSQL).server(data, arguments)


_START_RABBITMQ = """
export RABBITMQ_MNESIA_BASE=$PWD/data RABBITMQ_CONFIG_FILE=$PWD/rabbit.conf
if [ "$ERL_AFLAGS" ]; then
    export HOME=$PWD RABBITMQ_LOG_BASE=$PWD/log RABBITMQ_ENABLED_PLUGINS_FILE=$PWD/enabled_plugins
{few_plugins}fi
exec "$0"
"""
"""`HOME` is made absolute because the script of conda-forge changes to a folder that only its owner may
write."""
_FEW_PLUGINS = """    [ -d plugins ] || (mkdir plugins && ln -s {folders} plugins)
    export RABBITMQ_PLUGINS_DIR=$PWD/plugins ERL_AFLAGS="$ERL_AFLAGS -env ERL_LIBS $PWD/plugins"
"""
"""Erlang looks for each module in the folder of every installed plugin, which is most of a start's cost."""
_DEBIAN_RABBITMQ = {"/usr/sbin/rabbitmq-server": "/usr/lib/rabbitmq/bin/rabbitmq-server"}
"""Debian's wrapper script changes the user and the folder and hides the log, so it is bypassed."""
_RABBITMQ_READY = "completed with"


def _required_libraries(program: str) -> list[str]:
    """Return the folders of the Erlang applications that RabbitMQ depends on, or none if not found."""
    plugins = Path(program).resolve().parent.parent / "plugins"
    unused = {path.stem: path for path in plugins.glob("*/ebin/*.app")}
    required = []
    pending = ["rabbit"]
    while pending:
        if (path := unused.pop(pending.pop(), None)) is not None:
            required.append(str(path.parent.parent))
            lists = re.findall(r"applications,\s*\[(.*?)\]", path.read_text("utf-8"), re.DOTALL)
            pending += re.findall(r"\w+", " ".join(lists))
    return sorted(required)


def rabbitmq_server(settings: Sequence[str] = ()) -> Server:
    """Describe RabbitMQ with further lines of its configuration file."""
    program = require_program("rabbitmq-server")
    program = _DEBIAN_RABBITMQ.get(program, program)
    folders = shlex.join(_required_libraries(program))
    few_plugins = _FEW_PLUGINS.format(folders=folders) if folders else ""
    return Server(
        ["sh", "-c", _START_RABBITMQ.format(few_plugins=few_plugins), program],
        files={"rabbit.conf": _as_lines("loopback_users = none", *settings)},
        environment={
            "PATH": f"{os.path.dirname(program)}:/usr/sbin:/usr/bin:/sbin:/bin",
            "RABBITMQ_LOGS": "-",
            "RABBITMQ_NODENAME": "rabbit@localhost",
        },
        shows={READY: _RABBITMQ_READY},
    )


_DEBIAN_ZOOKEEPER = "/usr/share/java/zookeeper.jar", "/usr/share/java/slf4j-simple.jar"
_JAVA = (
    "java -Xint -XX:+UseSerialGC -XX:-UsePerfData -XX:+UnlockDiagnosticVMOptions"
    " -XX:GuaranteedSafepointInterval=0 -XX:AsyncDeflationInterval=0"
    " -XX:GuaranteedAsyncDeflationInterval=0"
)
"""The virtual machine does no work of its own by the clock, and leaves no files in /tmp."""
_ZOOKEEPER_SETTINGS = (
    *("tickTime=2000", "dataDir=data", "clientPort=2181", "admin.enableServer=false"),
    *("preAllocSize=64", "snapshot.trust.empty=true"),
)


def _zookeeper_class_path() -> str:
    """Return the libraries of the release in `ZOOKEEPER_HOME`, or else those of Debian."""
    home = os.environ.get("ZOOKEEPER_HOME", "")
    jars = sorted(map(str, Path(home).resolve().glob("lib/*.jar"))) if home else []
    if home and not jars:
        remedy = "set it to the folder of an unpacked release, or unset it"
        raise TargetError(f"ZOOKEEPER_HOME={home} has no lib/*.jar", remedy=remedy)
    missing = [jar for jar in _DEBIAN_ZOOKEEPER if not Path(jar).is_file()]
    if missing and not jars:
        raise TargetError(
            f"ZooKeeper is not installed: {missing[0]} is missing",
            remedy="apt-get install libzookeeper-java, or set ZOOKEEPER_HOME to an unpacked release",
        )
    return ":".join(jars or _DEBIAN_ZOOKEEPER)


def zookeeper_server(settings: Sequence[str] = ()) -> Server:
    """Describe ZooKeeper with further lines of its configuration file."""
    libraries = _zookeeper_class_path()
    main = "org.apache.zookeeper.server.ZooKeeperServerMain"
    require_program("java")
    return Server(
        f"{_JAVA} -cp {shlex.quote(libraries)} {main} zoo.cfg",
        files={"zoo.cfg": _as_lines(*_ZOOKEEPER_SETTINGS, *settings)},
    )


def _as_lines(*lines: str) -> str:
    return "".join(f"{line}\n" for line in lines)


def _plain(program: str, options: str, data: Data, arguments: Sequence[str]) -> Server:
    """Describe a server that needs only a command line."""
    return Server([require_program(program), *options.split(), *arguments])


def _mongodb(data: Data, arguments: Sequence[str]) -> Server:
    # The diagnostic data describe the real machine, and the socket would replace a real server's.
    options = "--dbpath . --bind_ip_all --setParameter diagnosticDataCollectionEnabled=false"
    return replace(
        _plain("mongod", options, data, arguments), isolation_arguments=["--nounixsocket"]
    )


_ETCD_OPTIONS = (
    "--data-dir data --listen-client-urls http://0.0.0.0:2379"
    " --advertise-client-urls http://localhost:2379"
)
_MYSQL_VARIABLES = {"DATABASE_URL": "mysql://root@{host}:3306/{database}", "MYSQL_HOST": "{host}"}
_REDIS_VARIABLES = {"REDIS_URL": "redis://{host}:6379"}
_APPEND_ONLY = "--appendonly", "yes"
RECIPES = {
    "postgres": Recipe(
        _postgres,
        "ready to accept (?:read.only )?connections",
        {
            "DATABASE_URL": "postgresql://{user}@{host}:5432/{database}",
            "PGHOST": "{host}",
            "PGUSER": "{user}",
            "PGDATABASE": "{database}",
        },
        Data("postgres", "postgres"),
    ),
    "mysql": Recipe(_mysql, "ready for connections", _MYSQL_VARIABLES, Data(database="demi")),
    "mariadb": Recipe(
        MARIADB.server, "ready for connections", _MYSQL_VARIABLES, Data(database="demi")
    ),
    "redis": Recipe(
        DATABASES["redis"].server,
        "eady to accept connections",
        _REDIS_VARIABLES,
        durable_arguments=_APPEND_ONLY,
    ),
    "valkey": Recipe(
        DATABASES["valkey"].server,
        "eady to accept connections",
        _REDIS_VARIABLES,
        durable_arguments=_APPEND_ONLY,
    ),
    "rabbitmq": Recipe(
        lambda data, settings: rabbitmq_server(settings),
        _RABBITMQ_READY,
        {"AMQP_URL": "amqp://guest:guest@{host}:5672/"},
    ),
    "zookeeper": Recipe(
        lambda data, settings: zookeeper_server(settings),
        "Using checkIntervalMs",
        {"ZOOKEEPER_HOSTS": "{host}:2181"},
    ),
    "kafka": Recipe(
        lambda data, settings: kafka_server(settings),
        "Kafka Server started",
        {"KAFKA_BOOTSTRAP_SERVERS": "{host}:9092"},
    ),
    "etcd": Recipe(
        partial(_plain, "etcd", _ETCD_OPTIONS),
        r"serving (insecure client requests|client traffic insecurely)",
        {"ETCDCTL_ENDPOINTS": "http://{host}:2379"},
    ),
    "nats": Recipe(
        partial(_plain, "nats-server", "--jetstream --store_dir data"),
        "Server is ready",
        {"NATS_URL": "nats://{host}:4222"},
    ),
    "mongodb": Recipe(
        _mongodb, "[Ww]aiting for connections", {"MONGODB_URI": "mongodb://{host}:27017"}
    ),
}
_OTHER_NAMES = {"postgresql": "postgres", "mongo": "mongodb"}
