"""What a node runs, a program with its arguments and files; what it says; and the folder of a run.

Nodes know one another by address, and addresses are ours; so wherever a text of a program
says `{n2}` it means the address of n2, and the same description runs anywhere.

A client of any language is a program that prints: patterns find fields in its lines, and an operation ends
with a line or with the end of a command.

A program may print its folder or order things by its path, so runs take the first free place of a few, all
with names of one length; a place is locked while it is in use, and emptied when it is taken.  What a machine
says of itself (chance, names of hosts, cores, memory) is the same on every machine.

Not here: starting it (`launch.py`), judging histories (`demi/history`).
"""

from __future__ import annotations

import ast
import errno
import fcntl
import json
import os
import re
import shlex
import shutil
import signal
import sys
import tempfile
from collections import deque
from collections.abc import Collection, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from functools import cache, lru_cache
from pathlib import Path
from types import MappingProxyType
from typing import TYPE_CHECKING, Any

from demi.confinement.scratch import remove_tree
from demi.confinement.shadow import Shadow
from demi.core.errors import EnvironmentFailure, TargetError, reports_full_disk
from demi.core.world import Reply
from demi.history.operations import FAIL, INFO, OK, Journal
from demi.interpose.processes.launch import Command, ids_of
from demi.interpose.processes.mounts import LAYERS, Spaces, layered, listed
from demi.machine.synced import change_owner

if TYPE_CHECKING:
    _Content = str | bytes
else:
    _Content = str  # which is all that a TOML file has
_NONE: Mapping[str, str] = MappingProxyType({})
_PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
_PATH_LENGTH = 2048
_ENVIRONMENT = {
    "PATH": _PATH,
    "LANG": "C.UTF-8",
    "HOME": ".",
    "TZ": "UTC",
    "PYTHONDONTWRITEBYTECODE": "1",
    "GOMAXPROCS": "1",
}
_ERLANG_COMMAND = re.compile(r"\b(erl|escript|elixir|iex|rabbitmq-server)\b")
_ERLANG_ENVIRONMENT = {"ERL_AFLAGS": "+IOs false"}
"""Erlang's schedulers then leave polling to its poll thread, which halves the system calls of a start."""


@dataclass(frozen=True, slots=True)
class Server:
    """A program as it is started by hand.

    command: one text, or its parts; empty for a node that runs nothing until an input brings a command.
    files: name -> text or bytes, written into the folder of the node before its first start. folder: one
    whose whole content is copied there, too, named as seen from the target. environment, or environ: what it
    finds besides PATH, LANG, HOME and TZ. shows: name -> pattern; what invariants see of the node is the
    last line that each was found in: its group if it has one, its groups if it has several. ends: it may
    end by itself; otherwise that is a crash.  fatal: a pattern of lines that mean a crash, or several.
    maelstrom: its standard input and output are its connections, in lines of JSON as Maelstrom has them;
    "topology": they are told their neighbours, too, as in its workload `broadcast`.
    user: who it runs as when demi is root, for servers that refuse root. In all texts `{NODE}` is the address
    of a node. In a command, `{{NAME}}` stands for `{NAME}`; in `files` and `environment`, all braces that
    do not hold the name of a node stay as they are.
    """

    command: str | Sequence[str] = ""
    files: Mapping[str, _Content] = field(default_factory=lambda: _NONE)
    environment: Mapping[str, str] = field(default_factory=lambda: _NONE)
    shows: Mapping[str, str] = field(default_factory=lambda: _NONE)
    ends: bool = False
    fatal: str | Sequence[str] = ""
    folder: str = ""
    maelstrom: bool | str = False
    user: str = ""
    environ: Mapping[str, str] | None = field(default=None, repr=False)
    isolation_arguments: Sequence[str] = ()
    """Arguments, appended to the command, that keep the server's sockets and locks inside its folder."""
    private_files: bool = False
    """Whether its changes to files outside its folder go to private copies, which end with the run."""
    functions: str = ""
    """A pattern for the functions that may be stalled. A search then also lists those that never ran."""

    def __post_init__(self) -> None:
        if self.environ is not None:
            object.__setattr__(self, "environment", {**self.environment, **self.environ})
            object.__setattr__(self, "environ", None)
        fatal = (("fatal", pattern) for pattern in self.fatal_patterns)
        for name, pattern in [*self.shows.items(), *fatal, ("functions", self.functions)]:
            if not isinstance(pattern, str | re.Pattern):
                raise TargetError(
                    f"the pattern of {name} is {pattern!r}"[:200],
                    remedy='write a regular expression as a string, as in "missing ([0-9]+)"',
                )
            try:
                re.compile(pattern)
            except re.error as error:
                raise TargetError(
                    f"the pattern of {name} is no regular expression: {error}"
                ) from None

    @property
    def fatal_patterns(self) -> Sequence[Any]:
        """The patterns of `fatal`, whether one or several were given."""
        if isinstance(self.fatal, list | tuple):
            return self.fatal
        return [self.fatal] if self.fatal else []

    @property
    def words(self) -> list[str]:
        """The command in its parts."""
        return split_command(self.command)


_DEBIAN = {
    "curl": "curl",
    "etcd": "etcd-server",
    "etcdctl": "etcd-client",
    "java": "default-jre",
    "haproxy": "haproxy",
    "mariadb": "mariadb-client",
    "mariadbd": "mariadb-server",
    "memcached": "memcached",
    "mosquitto": "mosquitto",
    "mosquitto_pub": "mosquitto-clients",
    "nats-server": "nats-server",
    "nginx": "nginx",
    "patroni": "patroni",
    "node": "nodejs",
    "postgres": "postgresql",
    "psql": "postgresql-client",
    "rabbitmq-server": "rabbitmq-server",
    "redis-cli": "redis-tools",
    "redis-server": "redis-server",
}
_CONDA = {
    "consul": "consul",
    "mongod": "mongodb",
    "mysqld": "mysql-server",
    "valkey-server": "valkey-server",
    "weed": "seaweedfs",
}
INSTALLS = {
    **{program: f"apt-get install {package}" for program, package in _DEBIAN.items()},
    **{program: f"conda install -c conda-forge {package}" for program, package in _CONDA.items()},
}
"""Program -> the command that installs it, for servers and their clients."""


def split_command(command: str | Sequence[str]) -> list[str]:
    """A command in its parts; a text is split as a shell does, and nothing else in it is special."""
    if not isinstance(command, str):
        return [str(part) for part in command]
    try:
        return [*_split(command)]
    except ValueError as error:
        raise TargetError(f"cannot split {command!r}: {error}", remedy="or give a list") from None


_split = lru_cache(256)(shlex.split)


def with_addresses(text: str, addresses: Mapping[str, str]) -> str:
    """The text with the address of a node wherever `{NODE}` stands; other braces stay."""
    return re.sub(r"\{([\w.\-]+)\}", lambda found: addresses.get(found[1], found[0]), text)


_IN_BRACES = re.compile(r"(?<![$%@{])\{([\w.\-]+)\}")  # `${x}` is of shells, `%{x}` of curl
_OWN_BRACES = re.compile(r"\{(\{[A-Za-z_]\w*\})\}")


def unknown_names(words: Sequence[str], known: Collection[str]) -> list[str]:
    """Names in braces that are none of those; `{{NAME}}` means braces that the program is to see."""
    found = [name for word in words for name in _IN_BRACES.findall(word)]
    return [name for name in found if name not in known and (name[0].isalpha() or name[0] == "_")]


def _filled(word: str, addresses: Mapping[str, str]) -> str:
    """A part of a command as the program sees it."""
    word = _IN_BRACES.sub(lambda found: addresses.get(found[1], found[0]), word)
    return _OWN_BRACES.sub(r"\1", word)


def command_of(
    words: Sequence[str],
    folder: Path,
    addresses: Mapping[str, str],
    environment: Mapping[str, str] = _NONE,
    is_current: bool = True,
) -> Command:
    """Return a command that runs in `folder`. Raises TargetError if its program is not found.

    Without `is_current`, the program gets the environment that traces of earlier releases were recorded
    with, which has a fixed PATH.
    """
    if not words:
        raise TargetError("a command without a program", remedy='as in "etcdctl get x"')
    program = words[0]
    if "/" in program:
        found = program if os.access(folder / program, os.X_OK) else None
        if found is None and os.path.exists(folder / program):
            raise TargetError(f"{program!r} is not executable", remedy=f"chmod +x {program}")
    else:
        found = shutil.which(program, path=search_path())
    if found is None:
        how = INSTALLS.get(program, "install it, or name it by its path")
        raise TargetError(f"no program {program!r} is installed", remedy=how)
    variables = {**_ENVIRONMENT}
    if is_current:
        variables["PATH"] = _padded(search_path())
        if any(map(_ERLANG_COMMAND.search, words)):
            variables |= _ERLANG_ENVIRONMENT
    variables |= {name: with_addresses(value, addresses) for name, value in environment.items()}
    return Command(
        (found, *[_filled(word, addresses) for word in words[1:]]),
        str(folder),
        variables,
    )


def search_path() -> str:
    """Return the folders with programs: that of demi's Python, the user's, and the usual ones."""
    folders = [os.path.dirname(sys.executable), *os.get_exec_path(), *_PATH.split(":")]
    return ":".join(dict.fromkeys(folder for folder in folders if folder.startswith("/")))


def _padded(path: str) -> str:
    """Pad a PATH with a folder that does not exist.

    The size of the environment moves a program's stack and heap, and OpenSSL mixes addresses into its
    random numbers. With a constant length, a trace replays in a shell that has another PATH.
    """
    return f"{path}:/nonexistent".ljust(_PATH_LENGTH, "/")


def link_node_modules(words: Sequence[str], folder: Path, beside: Path) -> None:
    """Let scripts in a node's folder find the `node_modules` that they would find beside the target."""
    if not any(re.search(r"\b(node|npm|npx|tsx|bun)\b|\.[cm]?[jt]s\b", word) for word in words):
        return
    link = folder / "node_modules"
    modules = (parent / "node_modules" for parent in (beside.resolve(), *beside.resolve().parents))
    nearest_modules = next((path for path in modules if path.is_dir()), None)
    if nearest_modules is not None and not os.path.lexists(link):
        link.symlink_to(nearest_modules)


_MODULE_NAME = re.compile(r"([A-Za-z_]\w*)(\.\w+)*(:[\w.()]+)?")


def copy_packages(words: Sequence[str], folder: Path, beside: Path) -> None:
    """Copy the project's own Python packages that a command names, as in `-m app.main` or `app.main:app`.

    A script brings those that it imports. They lie beside the target, in `src` there, or around it.
    """
    names = []
    for option, word in zip(["", *words], words, strict=False):
        if word.endswith(".py") and os.path.isfile(beside / word):
            names += _imported(beside / word)
        elif (match := _MODULE_NAME.fullmatch(word)) and (match[3] or option in ("-m", "-A")):
            names.append(match[1])
    for name in names:
        for root, path in _package_files(beside, name):
            if not (folder / path).exists():
                (folder / path).parent.mkdir(parents=True, exist_ok=True)
                shutil.copy(root / path, folder / path)


@cache
def _package_files(beside: Path, name: str) -> tuple[tuple[Path, str], ...]:
    """Return the files of a project's package or module and of those that it imports, with their root."""
    outermost = beside.resolve()
    while (outermost / "__init__.py").is_file() and outermost != outermost.parent:
        outermost = outermost.parent
    is_installed = outermost.name.endswith("-packages") or name == "demi"
    for root in (beside, beside / "src", *([] if is_installed else [outermost])):
        if (root / f"{name}.py").is_file() or (root / name / "__init__.py").is_file():
            return tuple(
                (root, path) for path in _with_modules(root, _module_files(root, name), root)
            )
    return ()


def copy_files(words: Sequence[str], folder: Path, beside: Path) -> None:
    """Copy the files that a command names and that lie in `beside`, unless they are there.

    A script in Python brings the modules beside it that it imports.
    """
    for word in words:
        if word.startswith("/") or not os.path.isfile(beside / word):  # not a whole program
            continue
        for name in with_imports(beside, word):
            to = folder / name
            if not to.exists():
                to.parent.mkdir(parents=True, exist_ok=True)
                shutil.copy(beside / name, to)


@cache
def with_imports(beside: Path, name: str) -> tuple[str, ...]:
    """A file and, for a script in Python, what it imports from its own folder, and so on."""
    return _with_modules(beside, [beside / name], (beside / name).parent)


def _with_modules(root: Path, files: Sequence[Path], home: Path) -> tuple[str, ...]:
    """Return some files and all that they import from `home`, relative to `root`."""
    found, left = dict[Path, None](), [*files]
    while left:
        path = left.pop()
        if path not in found:
            found[path] = None
            left += [file for module in _imported(path) for file in _module_files(home, module)]
    return tuple(str(path.relative_to(root)) for path in found)


def _module_files(home: Path, module: str) -> list[Path]:
    inside = [path for path in (home / module).rglob("*") if "__pycache__" not in path.parts]
    return [path for path in (*inside, home / f"{module}.py") if path.is_file()]


def _imported(path: Path) -> list[str]:
    """The first parts of the names of all modules that a file in Python imports; none of another."""
    try:
        tree = ast.parse(path.read_bytes()) if path.suffix == ".py" else ast.Module([], [])
    except (SyntaxError, ValueError):
        return []  # the program will say so
    found = dict[str, None]()
    for node in ast.walk(tree):
        if isinstance(node, ast.Import):
            found.update((one.name.partition(".")[0], None) for one in node.names)
        elif isinstance(node, ast.ImportFrom) and node.module and not node.level:
            found[node.module.partition(".")[0]] = None
    return [*found]


_LARGE, _BLOCK = 1 << 20, 1 << 15


def copy_data(source: str, to: str) -> None:
    """Copy a file with its rights, and leave out what is only zeros: most of what a database sets aside."""
    if os.stat(source).st_size < _LARGE:
        shutil.copy(source, to)
        return
    zeros, at = bytes(_BLOCK), 0
    with open(source, "rb", 0) as file, open(to, "wb", 0) as copy:
        copy.truncate(os.fstat(file.fileno()).st_size)
        while (at := _data_from(file.fileno(), at)) >= 0:
            block = os.pread(file.fileno(), _BLOCK, at)
            if block != zeros:
                os.pwrite(copy.fileno(), block, at)
            at += len(block)
    shutil.copymode(source, to)


def _data_from(file: int, at: int) -> int:
    """Where the next data of a file is, from a place on; -1 where it has none."""
    try:
        return os.lseek(file, at, os.SEEK_DATA)
    except OSError as error:
        if error.errno == errno.ENXIO:
            return -1
        raise


def write_files(server: Server, folder: Path, beside: Path, addresses: Mapping[str, str]) -> None:
    """Make the folder of a node with its files, and with those of its command that lie in `beside`."""
    folder.mkdir()
    folder.chmod(0o755)  # workers of a server give up the rights of root
    if server.folder:
        try:
            shutil.copytree(
                beside / server.folder, folder, True, copy_function=copy_data, dirs_exist_ok=True
            )
        except OSError as error:
            if reports_full_disk(str(error)):
                raise EnvironmentFailure.full_disk("copy a node's files", str(folder)) from None
            raise TargetError(f"cannot copy the folder {server.folder!r}: {error}"[:300]) from None
    copy_files(server.words, folder, beside)
    for name, text in server.files.items():
        path = folder / name
        if not path.resolve().is_relative_to(folder.resolve()):
            raise TargetError(f"the file {name!r} is outside the folder of its node")
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(
            text if isinstance(text, bytes) else with_addresses(text, addresses).encode()
        )
    if (ids := ids_of(server.user)) is not None:
        change_owner(str(folder), *ids[1:])


def value_of(text: str) -> Any:
    """What a command printed, as a value: a number or other JSON, nothing, or the text."""
    try:
        return json.loads(text) if text else None
    except ValueError:
        return text


class NodeOutput:
    """What the programs of one node have said since it started.

    lines: all of them.  fields: what the patterns of `Server.shows` found.  journal: operations of a
    client.  replies: how a program that goes on has ended them, where it knew.
    """

    __slots__ = (
        "_commands",
        "_fatal",
        "_open",
        "_patterns",
        "fatal",
        "fields",
        "journal",
        "lines",
        "replies",
    )

    def __init__(self, server: Server) -> None:
        self.lines: list[str] = []
        self.journal = Journal()
        self.replies: list[Reply] = []
        self.fields: dict[str, Any] = dict.fromkeys(server.shows)
        self.fatal = False
        self._patterns = {name: re.compile(one) for name, one in server.shows.items()}
        self._fatal = [re.compile(pattern) for pattern in server.fatal_patterns]
        self._open: deque[str] = deque()  # operations of a program that goes on, oldest first
        self._commands: dict[int, tuple[str, list[str]]] = {}  # process -> operation, lines

    def takes(self, line: str, process: int, answer: bool = True) -> None:
        """A line of a process.  answer: of its output, and not of its errors."""
        self.lines.append(line)
        if process in self._commands:
            if answer:
                self._commands[process][1].append(line)
        elif self._open and line.startswith("{"):
            self._answered(line)
        for name, pattern in self._patterns.items():
            found = pattern.search(line)
            if found is not None:
                groups = found.groups()
                self.fields[name] = groups if len(groups) > 1 else groups[0] if groups else line
        if self._fatal and any(pattern.search(line) for pattern in self._fatal):
            self.fatal = True

    def begins(self, label: str, args: Any, process: int | None) -> None:
        """An operation: a command in a process of its own, or given to the program that runs."""
        args = args if isinstance(args, Mapping) else {}
        rest = {name: value for name, value in args.items() if name != "key"}
        value = [*rest.values()] if len(rest) > 1 else next(iter(rest.values()), None)
        name = f"{len(self.journal.events)}" if self.journal.busy else ""
        self.journal.invoke(label, value, key=args.get("key"), process=name)
        if process is None:
            self._open.append(name)
        else:
            self._commands[process] = name, []

    def ends(self, process: int, status: int) -> None:
        """A command is over: what it printed is its answer, and with another code than 0 nobody knows."""
        name, lines = self._commands.pop(process, ("", None))
        if lines is None:
            return
        if status:
            self.journal.info(process=name)
        else:
            self.journal.ok(value_of("\n".join(lines)), process=name)

    def _answered(self, line: str) -> None:
        """`{"ok": VALUE}`, `{"fail": WHY}` or `{"info": WHY}` ends the oldest operation."""
        try:
            answer = json.loads(line)
        except ValueError:
            return
        kinds = [kind for kind in (OK, FAIL, INFO) if kind in answer]
        if len(kinds) != 1:
            return
        name = self._open.popleft()
        if kinds[0] == OK:
            self.journal.ok(answer[OK], process=name)
        else:
            getattr(self.journal, kinds[0])(process=name)
        operation = self.journal.events[-1].f
        if kinds[0] == OK:
            self.replies.append(Reply(operation, True))
        elif kinds[0] == FAIL:
            cause = str(answer.get("cause", ""))
            self.replies.append(Reply(operation, False, str(answer[FAIL]), cause))

    def shown(self) -> dict[str, Any]:
        """What invariants see by default."""
        last = {} if self.fields else {"says": self.lines[-1] if self.lines else ""}
        return {**self.fields, **last, "history": self.journal.events}


PLACES = 100


_REMOVE = """read -r x
for x in 1 2 3; do rm -rf -- "$0" 2>/dev/null && exit; chmod -R u+rwX "$0"; sleep 1; done"""
"""What a shell does when the process that wrote to its input is gone, however that ended."""


def _own_folder(parent: str) -> Path:
    """Create and return this user's folder for runs. Raise TargetError if another user has taken it."""
    folder = Path(parent) / f"demi-{os.getuid()}"
    folder.mkdir(mode=0o700, exist_ok=True)
    if folder.lstat().st_uid != os.getuid() or folder.stat().st_uid != os.getuid():
        raise TargetError(
            f"{folder} belongs to another user", remedy="set TMPDIR to another folder"
        )
    return folder


class Workspace:
    """One place.  path: its folder.  seen_as: what programs see it as.

    born: when it was made, by the clock of the file system.  spaces: the mounts of each node.  layered:
    folders where what a node writes is its own, each with `/` behind it; listed: what it finds in some.
    """

    def __init__(self, *, follows_tmpdir: bool = False) -> None:
        self.spaces, self.layered = Spaces(), tuple[str, ...]()
        self.listed: dict[str, str] = {}
        self._shadows: dict[str, Shadow] = {}
        base = shown = _own_folder(tempfile.gettempdir())
        if not follows_tmpdir:
            with suppress(OSError, TargetError):
                shown = _own_folder("/tmp")  # It only gets an empty folder to mount on.
        self.seen_as = shown / "run"
        self.seen_as.mkdir(exist_ok=True)
        for place in range(PLACES):
            self._lock = os.open(
                base / f"{place:02}.lock", os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600
            )
            try:
                fcntl.flock(self._lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
            except BlockingIOError:
                os.close(self._lock)
                continue
            self.path = base / f"{place:02}"
            remove_tree(self.path)
            self.path.mkdir(0o711)  # servers of other users pass; the folder above keeps others out
            (self.path / LAYERS).mkdir()
            self.born = self.path.stat().st_mtime_ns
            self._watch()
            return
        raise TargetError(f"{PLACES} worlds of processes are in use at once", where=str(base))

    def empty(self) -> None:
        """Begin anew.  The folder itself stays, which the mounts of nodes have."""
        self.spaces.forget_used()
        self._shadows.clear()
        with os.scandir(self.path) as entries:
            found = [one for one in entries if one.name != LAYERS]
        for one in found:
            if one.is_dir(follow_symlinks=False):
                remove_tree(one.path)
            else:
                os.unlink(one.path)

    def check_room(self, needed: int = 1) -> None:
        """Raise EnvironmentFailure if the real disk is full, so that no program is blamed for that."""
        room = os.statvfs(self.path)
        free = room.f_bavail if os.geteuid() else room.f_bfree
        if room.f_blocks and free * room.f_frsize < needed:
            raise EnvironmentFailure.full_disk("store the files of a run", str(self.path.parent))

    def shadow(self, name: str) -> Shadow:
        """Return the copy-on-write view of this name, which lasts until the folder is emptied."""
        if name not in self._shadows:
            run, alias = os.path.realpath(self.path), os.path.realpath(self.seen_as)
            self._shadows[name] = Shadow(f"{run}/.outside-{name}", run, alias)
        return self._shadows[name]

    def begins(self, node: str, pid: int) -> None:
        """The first process of a node is there."""
        found = layered(pid)
        self.spaces.keep(node, pid, f"{self.seen_as}/{LAYERS}" if found else "")
        self.layered = tuple(f"{folder}/" for folder in found)
        self.listed = listed(str(self.path), found)
        if not self.layered and not os.getuid():  # then it cannot be opened for the node alone
            self.seen_as.parent.chmod(0o711)
            self.path.parent.chmod(0o711)

    def _watch(self) -> None:
        """Have the folder removed when this process is killed; the place stays locked until that is done."""
        reader, self._alive = os.pipe()
        actions = [(os.POSIX_SPAWN_DUP2, reader, 0), (os.POSIX_SPAWN_DUP2, self._lock, 3)]
        command = ["/bin/sh", "-c", _REMOVE, str(self.path)]
        self._watcher = os.posix_spawn(  # conda-forge's Python has no `setsid` here
            command[0], command, {"PATH": _PATH}, file_actions=actions, setpgroup=0
        )
        os.close(reader)

    def close(self) -> None:
        """Leave nothing, and let another world have the place."""
        if self._lock >= 0:
            self.spaces.forget()
            os.kill(self._watcher, signal.SIGKILL)
            os.waitpid(self._watcher, 0)
            remove_tree(self.path)
            os.close(self._alive)
            os.close(self._lock)
            self._lock = -1
