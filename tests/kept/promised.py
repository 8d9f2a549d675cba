"""What a program can rely on: names with their arguments and members, commands with their options.

    BIN/python tests/kept/promised.py > tests/kept/COMMIT/interface.json     once, with the release

A call that worked must go on working, so an argument may be added, with a default, and none may be renamed,
moved or taken away.
"""

from __future__ import annotations

import importlib
import importlib.util
import inspect
import json
import sys
from collections.abc import Iterator
from enum import Enum
from importlib import metadata
from typing import Any, get_type_hints

MODULES = ("plugins", "conformance")
"""The public modules below `demi`. The first release has neither."""
Call = list[list[Any]]
"""Each argument: its name, its kind, and its default as text, null where it must be given."""
ANY = "..."  # a default that has no text of its own


def text_of(default: Any) -> str | None:
    """The default of an argument."""
    if default is inspect.Parameter.empty:
        return None
    plain = isinstance(default, bool | int | float | str | tuple | None)
    return repr(default) if plain else ANY


def call_of(function: Any) -> Call | None:
    """How it is called; None for what says nothing of that."""
    try:
        parameters = inspect.signature(function).parameters.values()
    except TypeError, ValueError:
        return None
    found: Call = []
    for one in parameters:
        if one.kind is one.VAR_KEYWORD and str(one.annotation).startswith("Unpack["):
            options = function.__globals__[str(one.annotation)[7:-1]]
            found += [[name, "KEYWORD_ONLY", ANY] for name in get_type_hints(options)]
        elif one.name not in ("self", "cls"):
            found.append([one.name, one.kind.name, text_of(one.default)])
    return found


def members(kind: type) -> Iterator[tuple[str, Call | None]]:
    """The public methods and fields of a class that demi defines."""
    for name in dir(kind):
        owner = next((one for one in kind.__mro__ if name in vars(one)), object)
        if not name.startswith("_") and owner.__module__.startswith("demi"):
            found = inspect.getattr_static(kind, name)
            routine = isinstance(found, classmethod | staticmethod) or inspect.isroutine(found)
            yield name, call_of(getattr(kind, name)) if routine else None


def public_objects() -> Iterator[tuple[str, Any]]:
    """Everything that `demi` and its public modules offer, by its name below `demi`."""
    import demi

    yield from ((name, getattr(demi, name)) for name in demi.__all__)
    for part in MODULES:
        if importlib.util.find_spec(f"demi.{part}") is None:
            continue
        module = importlib.import_module(f"demi.{part}")
        own = [
            name
            for name, thing in vars(module).items()
            if not name.startswith("_") and getattr(thing, "__module__", "") == module.__name__
        ]
        for name in getattr(module, "__all__", own):
            yield f"{part}.{name}", getattr(module, name)


def names() -> dict[str, Any]:
    """name -> how it is called, and its members."""
    found = {}
    for name, thing in public_objects():
        of = dict(members(thing)) if isinstance(thing, type) else {}
        if is_enum := isinstance(thing, type) and issubclass(thing, Enum):
            of |= {one.name: None for one in thing}
        # The signature of an enumeration is Python's, and changes with it.
        found[name] = {"call": None if is_enum else call_of(thing), "members": of}
    return found


def lists() -> dict[str, list[str]]:
    """kind -> the names of the built-in targets, and of the options of the pytest plug-in."""
    from demi import pytest_plugin

    options: list[str] = []

    class Parser:
        def getgroup(self, *arguments: Any, **keywords: Any) -> Parser:
            return self

        def addoption(self, *flags: str, **keywords: Any) -> None:
            options.extend(flags)

        def addini(self, *arguments: Any, **keywords: Any) -> None:
            pass

    pytest_plugin.pytest_addoption(Parser())
    points = metadata.distribution("demi-debugger").entry_points
    targets = [point.name for point in points if point.group == "demi.targets"]
    return {"target": sorted(targets), "pytest option": sorted(options)}


def commands() -> dict[str, list[str]]:
    """command -> its options."""
    from typer.main import get_command

    from demi.cli.app import make_app

    main: Any = get_command(make_app())
    return {
        name: sorted(
            word
            for one in command.params
            for word in (*one.opts, *one.secondary_opts)
            if word.startswith("-")
        )
        for name, command in [("", main), *main.commands.items()]
    }


def broken(old: Call | None, new: Call | None) -> Iterator[str]:
    """What a call that worked then meets now."""
    if old is None or new is None:
        return
    kinds = {name: kind for name, kind, _ in new}
    defaults = {name: default for name, _, default in new}
    places = [name for name, kind, _ in new if kind.startswith("POSITIONAL")]
    for place, (name, kind, default) in enumerate(old):
        if name not in kinds:
            passed = kind == "POSITIONAL_ONLY" and place < len(places)
            if not passed and "VAR_KEYWORD" not in kinds.values():
                yield f"has no argument {name}"
        elif kind == "POSITIONAL_OR_KEYWORD" and places[place : place + 1] != [name]:
            yield f"the argument {name} has another place"
        elif default not in (None, defaults[name]):
            yield f"{name} was {default} by default, and is {defaults[name]}"
    then = {name for name, _, _ in old}
    for name, kind, default in new:
        if name not in then and default is None and not kind.startswith("VAR_"):
            yield f"needs a new argument {name}"


def breaks(old: dict[str, Any], new: dict[str, Any]) -> Iterator[str]:
    """Every promise of an interface that another one does not keep."""
    for name, was in old["names"].items():
        now = new["names"].get(name)
        if now is None:
            yield f"demi.{name} is gone"
            continue
        yield from (f"demi.{name}: {what}" for what in broken(was["call"], now["call"]))
        for member, call in was["members"].items():
            if name.endswith("World") and member not in old["names"]["plugins.World"]["members"]:
                continue  # Of a world, only the constructor and the protocol are promised.
            if member not in now["members"]:
                yield f"demi.{name}.{member} is gone"
            else:
                found = broken(call, now["members"][member])
                yield from (f"demi.{name}.{member}: {what}" for what in found)
    for command, options in old["commands"].items():
        gone = set(options) - set(new["commands"].get(command, ()))
        yield from (f"demi {command} {option} is gone" for option in sorted(gone))
    for kind, listed in old["lists"].items():
        gone = set(listed) - set(new["lists"][kind])
        yield from (f"the {kind} {name} is gone" for name in sorted(gone))


def keys(lines: list[dict[str, Any]]) -> dict[str, dict[str, list[str]]]:
    """type of a line of `--json` -> its keys -> the types of their values."""
    found: dict[str, dict[str, set[str]]] = {}
    for line in lines:
        of_type = found.setdefault(line["type"], {})
        for key, value in line.items():
            of_type.setdefault(key, set()).add(type(value).__name__)
    return {kind: {key: sorted(is_) for key, is_ in of.items()} for kind, of in found.items()}


def look() -> dict[str, Any]:
    """The interface of the demi of this process."""
    return {"names": names(), "commands": commands(), "lists": lists()}


if __name__ == "__main__":
    json.dump(look(), sys.stdout, indent=0, sort_keys=True)
