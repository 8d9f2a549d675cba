"""`demi init [KIND] [FILE]`: write a working target that the user can change into their own.

Each template in `cli/skeletons` is a small system with a bug, an invariant that finds it, and a
setting that fixes it. Kinds whose system is a program that does not import demi have two files.
"""

from __future__ import annotations

import importlib.util
import json
import re
import shlex
import sys
from importlib.machinery import PathFinder
from importlib.resources import files
from importlib.resources.abc import Traversable
from pathlib import Path
from typing import Annotated, NamedTuple

import typer

from demi.console.session import CommandSession, write_file
from demi.console.writer import Line, Message
from demi.core.errors import ExitCode, TraceError, UsageError, nearest

KINDS = {
    "actor": "atomic",
    "fastapi": "early",
    "asyncio": "locked",
    "threads": "safe",
    "process": "atomic",
    "cluster": "resend",
    "openflow": "forgets",
}
"""For each kind, the setting that fixes the bug of its template."""
NEEDS = {
    "workers": {"redis": "redis"},
    "fastapi": {"fastapi": "fastapi"},
    "openflow": {"os_ken": "os-ken"},
}
"""For each kind, the modules that it needs and the packages that provide them."""
SKELETONS = files("demi.cli") / "skeletons"


class _Language(NamedTuple):
    suffix: str = ".py"
    compiler: str = ""


ENGINES = {
    "engine": _Language(),
    "engine-go": _Language(".go", "go build"),
    "engine-rust": _Language(".rs", "rustc -g"),
}
"""The servers around an embedded storage engine. They share one target, which is for `demi explore`."""


EXPLORED = *ENGINES, "workers"
"""The kinds whose bug `demi explore` finds, and the setting `atomic` fixes."""


class _Client(NamedTuple):
    """In its commands, `{path}` and `{name}` stand for those of its source file without the suffix."""

    language: str
    suffix: str
    run: str
    build: str = ""


CLIENTS = {
    "client-go": _Client("Go", ".go", "./{name}", "go build -o {path} {path}.go"),
    "client-java": _Client("Java", ".java", "java -cp . {name}", "javac {path}.java"),
    "client-js": _Client("JavaScript", ".mjs", "node {name}.mjs"),
}
"""The clients in other languages. They share a target in TOML, with the servers of the kind `cluster`."""


def init(
    context: typer.Context,
    kind: Annotated[
        str,
        typer.Argument(
            help="The kind of system: actor, fastapi, asyncio, threads, process, cluster or openflow."
            " For workers that take jobs from a queue: workers."
            " For an embedded storage engine: engine, engine-go or engine-rust."
            " For a cluster with a client in another language: client-go, client-java or client-js."
            " With compose, a workload for the Compose file in this folder.",
            metavar="[KIND]",
        ),
    ] = "actor",
    file: Annotated[
        str, typer.Argument(help="The file to write [my_KIND.py].", metavar="[FILE]")
    ] = "",
    source: Annotated[
        Path | None,
        typer.Option(
            "--from",
            help="Generate the target from the services and calls of a recording (see `demi import`)."
            " With compose, the Compose file if it has an unusual name.",
            metavar="RECORDING",
        ),
    ] = None,
) -> int:
    """Write a small working target that has a bug, as a start for your own.

    An existing file is never overwritten.

    \b
    Examples:
      demi init
      demi init fastapi shop.py
      demi init --from spans.json my_services.py
    """
    from demi.console.messages import command, summary

    session: CommandSession = context.obj
    if kind == "compose":
        return int(_write_for_compose(session, Path(file or "demi.compose.yaml"), source))
    if source is not None:
        return int(
            _write_from_recording(session, source, file or (kind if kind.endswith(".py") else ""))
        )
    if kind.endswith(".py") and not file:
        kind, file = "actor", kind
    if kind not in (*KINDS, *EXPLORED, *CLIENTS):
        raise UsageError(
            f"there is no template {kind!r}",
            where="demi init",
            remedy=nearest(kind, [*KINDS, *EXPLORED, *CLIENTS, "compose"]),
        )
    if kind in CLIENTS:
        path = Path(file or "my_store.toml")
        texts, build = _fill_client_templates(kind, path)
        search = "fuzz"
        fix = "mode=resend"
    else:
        path = _check_file_name(file or f"my_{kind.partition('-')[0]}.py")
        texts = _fill_templates(kind, path)
        build = _build_command(kind, path)
        search = "explore" if kind in EXPLORED else "fuzz"
        fix = "atomic=true" if kind in EXPLORED else f"{KINDS[kind]}=true"
    _write_new_files(texts)
    for written in texts:
        session.writer.emit(
            Message("written", {"file": str(written)}, (Line("written", str(written), wrap=False),))
        )
    needs = " ".join(
        package
        for module, package in NEEDS.get(kind, {}).items()
        if importlib.util.find_spec(module) is None
    )
    if needs:
        text = f"pip install {needs}"
        session.writer.emit(Message("note", {"needs": needs}, (Line("needs", text, "warn"),)))
    target = str(path)
    commands = [
        *filter(None, [build]),
        command(search, target),
        command(search, target, "--set", fix),
        command("targets", target),
    ]
    session.writer.emit(
        summary("written", ExitCode.OK, (), commands, files=[str(file_path) for file_path in texts])
    )
    return int(ExitCode.OK)


def _write_for_compose(session: CommandSession, path: Path, source: Path | None) -> ExitCode:
    """Write a file that includes the Compose file beside it, with a workload to fill in."""
    from demi.console.messages import command, summary
    from demi.interpose.processes.images.archives import saving_command
    from demi.servers.compose_config import MAIN, read_config
    from demi.servers.compose_services import image_of

    if path.suffix not in (".yaml", ".yml"):
        raise UsageError(
            f"{path.name!r} is not the name of a YAML file",
            where="FILE",
            remedy="for example demi.compose.yaml",
        )
    source = source or next(filter(Path.is_file, map(path.with_name, MAIN)), None)
    if source is None or source.resolve().parent != path.resolve().parent:
        raise UsageError(
            f"there is no Compose file beside {path}",
            remedy=f"call it {MAIN[0]}, or name one in that folder with --from",
        )
    config = read_config(source)
    main = source.name
    images = [image_of(config, name, path.parent) for name in config.services]
    save = saving_command([*filter(None, images)], str(path.with_name("images.tar")))
    name = re.sub(r"[^\w-]", "_", path.resolve().parent.name)
    text = (SKELETONS / "compose.txt").read_text("utf-8")
    values = {"compose": main, "file": str(path), "save": save, "name": json.dumps(name)}
    for mark, value in (values | {"services": json.dumps([*config.services])}).items():
        text = text.replace(f"{{{{{mark}}}}}", " ".join(value.splitlines()))
    if "name" in config.content:  # It is part of the names of the images that Compose builds.
        text = text.replace(
            "\ninclude:", f"\nname: {json.dumps(config.content['name'])}\ninclude:", 1
        )
    _write_new_files({path: text})
    lines = Line("written", str(path), wrap=False), Line("fill in", "its operations add and read")
    session.writer.emit(Message("written", {"file": str(path)}, lines))
    if not path.with_name("images.tar").exists():
        session.writer.emit(
            Message("note", {"needs": save}, (Line("needs", save, "warn", wrap=False),))
        )
    session.writer.emit(
        summary("written", ExitCode.OK, (), [command("fuzz", path)], files=[str(path)])
    )
    return ExitCode.OK


def _write_from_recording(session: CommandSession, source: Path, file: str) -> ExitCode:
    """Generate a target from a recording or a trace, and write it."""
    from demi.console.messages import command, summary
    from demi.importers.registry import read_recording
    from demi.importers.skeleton import skeleton

    path = _check_file_name(file or "my_services.py")
    try:
        run = session.read(source)
    except TraceError as error:
        if not error.reader:  # the file of another tool has one
            raise
        run = read_recording(source)[0]
    _write_new_files({path: skeleton(run, path.name, source.name)})
    written = Message("written", {"file": str(path)}, (Line("written", str(path), wrap=False),))
    session.writer.emit(written)
    commands = [command("fuzz", path), command("targets", path)]
    session.writer.emit(summary("written", ExitCode.OK, (), commands, files=[str(path)]))
    return ExitCode.OK


def _check_file_name(file: str) -> Path:
    """Return the path of a new target. Raise UsageError unless it is a safe name for a module."""
    path = Path(file)
    if path.suffix != ".py" or not path.stem.isidentifier():
        stem = re.sub(r"\W", "_", path.stem if path.suffix == ".py" else path.name)
        stem = stem if stem.isidentifier() else f"my_{stem}"
        raise UsageError(
            f"{path.name!r} is not the name of a Python module",
            where="FILE",
            remedy=f"for example {path.with_name(stem + '.py')}",
        )
    hidden = _shadowed_module(path)
    if hidden:
        raise UsageError(
            f"{path.name} would hide {hidden} from every program in that directory",
            where="FILE",
            remedy=f"for example {path.with_name(f'my_{path.name}')}",
        )
    return path


def _shadowed_module(path: Path) -> str:
    """Name the module that a file of this name would shadow, or return "" if there is none."""
    if path.stem in sys.stdlib_module_names:
        return f"the module {path.stem!r} of the standard library"
    found = PathFinder.find_spec(path.stem)  # whatever this process has imported
    if found is None or not found.origin or Path(found.origin) == path.resolve():
        return ""
    return f"the installed module {path.stem!r}"


def _program_beside(kind: str, path: Path) -> Path:
    return path.with_name(f"{path.stem}_program{ENGINES.get(kind, _Language()).suffix}")


def _build_command(kind: str, path: Path) -> str:
    """Return the command that compiles the program of a target, or "" if it needs none."""
    program = _program_beside(kind, path)
    compiler = ENGINES.get(kind, _Language()).compiler
    return compiler and f"{compiler} -o {shlex.join([str(program.with_suffix('')), str(program)])}"


def _fill_templates(kind: str, path: Path) -> dict[Path, str]:
    """Fill in the templates of a kind, and return their texts by path."""
    program = _program_beside(kind, path)
    build = _build_command(kind, path)
    target = "engine" if kind in ENGINES else kind
    texts = {path: SKELETONS / f"{target}.txt", program: SKELETONS / f"{kind}_program.txt"}
    filled = {
        "{{name}}": path.stem,
        "{{file}}": str(path),
        "{{program}}": program.name,
        "{{module}}": program.stem,
        "{{run}}": f"./{program.stem}" if build else f"python3 {program.name}",
        "{{build}}": build and f" Build it first:\n\n    {build}",
    }
    return _fill(texts, filled)


def _fill_client_templates(kind: str, path: Path) -> tuple[dict[Path, str], str]:
    """Return the files of a cluster with a client in another language, and the command that builds that."""
    if path.suffix != ".toml" or not path.stem.isidentifier():
        remedy = "use letters, digits and underscores, as in my_store.toml"
        raise UsageError(
            f"{path.name!r} is no name for a target in TOML", where="FILE", remedy=remedy
        )
    client = CLIENTS[kind]
    program = _program_beside(kind, path)
    source = path.with_name(f"{path.stem}_client{client.suffix}")
    names = {path: "client", program: "cluster_program", source: kind}
    filled = {
        "{{file}}": str(path),
        "{{language}}": client.language,
        "{{program}}": program.name,
        "{{client}}": source.name,
        "{{class}}": source.stem,
        "{{run}}": client.run.format(name=source.stem),
    }
    texts = _fill({where: SKELETONS / f"{name}.txt" for where, name in names.items()}, filled)
    return texts, client.build.format(path=shlex.quote(str(source.with_suffix(""))))


def _fill(texts: dict[Path, Traversable], filled: dict[str, str]) -> dict[Path, str]:
    results = {}
    for where, text in texts.items():
        if text.is_file():
            results[where] = text.read_text("utf-8")
            for mark, value in filled.items():
                results[where] = results[where].replace(mark, value)
    return results


def _write_new_files(texts: dict[Path, str]) -> None:
    """Write all files, or none if one of them exists."""
    for path in texts:
        if path.exists():
            raise UsageError(
                f"{path} already exists, and demi does not overwrite it",
                where="FILE",
                remedy="name another file, or move it away",
            )
    for path, text in texts.items():
        write_file(path, text)
