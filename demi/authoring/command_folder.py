"""Turn a folder of test commands, named by the conventions of Antithesis, into a target.

The start of each file's name says when it may run. A run waits for the service, runs one `first_` command,
then drivers among faults, and at last, when all faults are repaired, the `eventually_` and `finally_` ones.
"""

from __future__ import annotations

import os
import re
from collections import ChainMap
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from enum import StrEnum
from functools import partial
from pathlib import Path
from random import Random
from typing import Any, cast

from demi.authoring.assertions import MAX_SETUP_SECONDS, SETUP_COMPLETE, announces_setup, files_of
from demi.authoring.builder import TargetBuilder
from demi.authoring.faults import input as make_input
from demi.authoring.programs import processes_in
from demi.core.errors import ContractError, TargetError, nearest
from demi.core.events import FIRST_EXTERNAL, External, Item, Program, Wait, number
from demi.core.invariant import Detail, Memory, View
from demi.core.target import Choice, Config, Profile, Target, offer
from demi.faults.recognize import kind_of_choice
from demi.history.operations import INVOKE, OK, ClientEvent
from demi.interpose.processes.assertions import OUTPUT_FILE, OUTPUT_VARIABLE
from demi.interpose.processes.programs.containers import IN_IMAGE, files_of_image
from demi.interpose.processes.programs.program import Server

SERVICE = "service"
CLIENTS = ("c1", "c2", "c3")
FAULTS = ("cut", "pause", "crash", "stall")
START_SECONDS = 2
"""How long a service that does not call `setup_complete` is given to start."""
MAX_ROUNDS = 3
TEMPLATES = "/opt/antithesis/test/v1"
"""The folder of an image that has a folder of commands for each test template."""
_IDLE = "commands_done"


class Stage(StrEnum):
    """The phase of a run in which a test command may execute. Each value is the file name prefix that
    selects the phase.
    """

    FIRST = "first_"
    PARALLEL = "parallel_driver_"
    SERIAL = "serial_driver_"
    SINGLETON = "singleton_driver_"
    ANYTIME = "anytime_"
    EVENTUALLY = "eventually_"
    FINALLY = "finally_"


_DRIVERS = Stage.PARALLEL, Stage.SERIAL, Stage.SINGLETON
_CHECKS = Stage.EVENTUALLY, Stage.FINALLY


def _stage_of(name: str) -> Stage | None:
    """Return the stage that a test command's name starts with, or None if there is none."""
    return next((stage for stage in Stage if name.startswith(stage)), None)


def find_commands(folder: Path) -> list[Path]:
    """Return the test commands in a folder, sorted by name; none if it is not a folder."""
    entries = sorted(folder.iterdir()) if folder.is_dir() else []
    return [entry for entry in entries if entry.is_file() and _stage_of(entry.name)]


def read_command_folder(folder: Path, beside: Path) -> Target:
    """Return the target of a folder of test commands. Raises TargetError.

    Args:
        folder: The commands, and the helpers that they use. Each client gets a copy.
        beside: The folder that has the files which the service's command names.
    """
    commands = {_label_of(command): command for command in find_commands(folder)}
    for command in commands.values():
        if not os.access(command, os.X_OK):
            raise TargetError(
                f"the test command {command} is not executable", remedy=f"chmod +x {command}"
            )
        with command.open("rb") as file:
            if not file.read(4).startswith((b"#!", b"\x7fELF")):
                raise TargetError(
                    f"the test command {command} does not say which interpreter runs it",
                    remedy="begin it with a line such as #!/usr/bin/env python3",
                )
    _require_driver(commands, str(folder))
    environment = {OUTPUT_VARIABLE: OUTPUT_FILE}

    def service(serve: str) -> Server:
        """Return the server that runs the command given as `--serve`."""
        return Server(serve, environment=environment)

    client = Server(folder=str(folder.resolve()), environment=environment)
    builder = processes_in(
        beside,
        re.sub(r"\W", "_", folder.resolve().name),
        {SERVICE: service, **dict.fromkeys(CLIENTS, client)},
        None,
        "ordered",
        {
            "doc": f"The test commands in {folder}",
            "settings": {"serve": "", "faults": "cut,pause"},
            "steps": 3000,
        },
        one_machine=True,
        sources=[path for path in sorted(folder.rglob("*")) if path.is_file()],
    )
    for label, command in commands.items():
        builder.input(*CLIENTS)(_input_function(label, [f"./{command.name}"]))
    builder.fault("cut", SERVICE, CLIENTS[0])
    for fault in FAULTS[1:]:
        builder.fault(fault, SERVICE)
    plain = builder.target
    return _with_rules(plain, commands, partial(_profile, plain, [*commands], beside))


def _require_driver(commands: Iterable[str], folder: str) -> None:
    if not any(_stage_of(label) in (*_DRIVERS, Stage.ANYTIME) for label in commands):
        raise TargetError(
            f"{folder} has no test command that generates load (a driver)",
            remedy=f"add a command whose name begins with {', '.join(_DRIVERS)} or {Stage.ANYTIME}",
        )


def find_image_commands(servers: Mapping[str, Server], template: str) -> dict[str, list[str]]:
    """Return the commands of one test template in the images of completed servers, by their labels."""
    templates: dict[str, dict[str, list[str]]] = {}
    for node, server in servers.items():
        root = files_of_image(server)
        for name in _list_folder(root.find(TEMPLATES)):
            for file in filter(_stage_of, _list_folder(root.find(f"{TEMPLATES}/{name}"))):
                words = [IN_IMAGE, node, f"{TEMPLATES}/{name}/{file}"]
                templates.setdefault(name, {}).setdefault(_label_of(Path(file)), words)
    if template not in templates and (template or len(templates) > 1):
        raise TargetError(
            f"the test templates in the images are: {', '.join(templates) or 'none'}",
            remedy="choose one with x-demi: { test_template: NAME }",
        )
    return templates.get(template) or next(iter(templates.values()), {})


def _list_folder(path: str) -> list[str]:
    return sorted(os.listdir(path)) if os.path.isdir(path) else []


def with_image_commands(
    builder: TargetBuilder, commands: Mapping[str, list[str]], nodes: Sequence[str]
) -> Target:
    """Finish a target whose `CLIENTS` run the commands of `find_image_commands`, among its own faults."""
    _require_driver(commands, TEMPLATES)
    for label, words in commands.items():
        builder.input(*CLIENTS)(_input_function(label, words))
    plain = builder.target

    def make_profile(config: Config) -> Profile:
        profile = plain.profile(config)
        start = *profile.prefix, Wait(condition=SETUP_COMPLETE, seconds=MAX_SETUP_SECONDS)
        faults = [*filter(kind_of_choice, profile.choices)]

        def program(seed: int) -> Program:
            return Program(number([*start, *_draw_run([*commands], faults, Random(seed), nodes)]))

        return replace(profile, program=program)

    return _with_rules(plain, commands, make_profile)


def _with_rules(
    plain: Target, commands: Iterable[str], profile: Callable[[Config], Profile]
) -> Target:
    """Return a target with the invariant and the condition that test commands need."""
    rules = CommandRules(any(_stage_of(label) is Stage.FIRST for label in commands))
    return replace(
        plain,
        invariants=lambda config: [rules, *plain.invariants(config)],
        profile=profile,
        conditions=ChainMap({_IDLE: _is_idle}, cast(dict[str, Any], plain.conditions)),
    )


def _label_of(command: Path) -> str:
    """Return a command's file name as an input label, with unusual characters replaced by `_`."""
    return re.sub(r"[^\w.\-]", "_", command.name)


def _input_function(label: str, words: list[str]) -> Callable[[], list[str]]:
    """Return an input function, named `label`, that makes a client run a test command."""

    def run() -> list[str]:
        """Return the command line that runs the test command."""
        return words

    run.__name__, run.__doc__ = label, f"Run {os.path.basename(words[-1])}."
    return run


def _profile(plain: Target, labels: Sequence[str], beside: Path, config: Config) -> Profile:
    """Return the fuzzing profile, whose runs wait for start-up and then follow the commands' stages.

    Raise TargetError if `--faults` names an unknown fault.
    """
    wanted = [word for word in re.split(r"[,\s]+", config["faults"]) if word not in ("", "none")]
    for word in wanted:
        if word not in FAULTS:
            raise TargetError(
                f"--faults names {word!r}, which is unknown", remedy=nearest(word, FAULTS)
            )
    profile = plain.profile(config)
    server = Server(config["serve"])
    faults = [choice for choice in profile.choices if choice.name in wanted and server.words]
    start = Wait(seconds=START_SECONDS)
    if announces_setup(files_of(server, beside)):
        start = Wait(condition=SETUP_COMPLETE, seconds=MAX_SETUP_SECONDS)

    def program(seed: int) -> Program:
        """Generate the commands and faults of the run with this seed."""
        return Program(
            number([start, *_draw_run(labels, faults, Random(seed), (SERVICE, *CLIENTS))])
        )

    return replace(profile, program=program)


def _draw_run(
    labels: Sequence[str], faults: Sequence[Choice], random: Random, nodes: Sequence[str]
) -> Iterator[Item]:
    """Yield the commands and faults of one run, in rounds that each end when all their commands have."""

    def below(bound: int) -> int:
        """Draw a random integer from 0 up to, but not including, `bound`."""
        return int(random.random() * bound)  # Only `random` is the same in all versions of Python.

    def labels_in(*stages: Stage) -> list[str]:
        """Return the labels of the commands that belong to any of these stages."""
        return [label for label in labels if _stage_of(label) in stages]

    def draw(among: Sequence[str], count: int) -> list[str]:
        """Draw `count` random commands with replacement, or none if there are none to choose from."""
        return [among[below(len(among))] for _ in range(count if among else 0)]

    def round_of(commands: Sequence[str], disturbances: Sequence[External] = ()) -> Iterator[Item]:
        """Yield one round: commands spread over the clients, faults, and a wait until all have ended."""
        for index, label in enumerate(commands):
            yield make_input(CLIENTS[index % len(CLIENTS)], label)
        yield from disturbances
        yield from [Wait(condition=_IDLE)] * bool(commands)

    yield from round_of(draw(labels_in(Stage.FIRST), 1))
    is_singleton = any(
        label in labels_in(Stage.SINGLETON) for label in draw(labels_in(*_DRIVERS), 1)
    )
    for index in range(1 if is_singleton else 1 + below(MAX_ROUNDS)):
        drivers = draw(
            labels_in(Stage.SINGLETON) if is_singleton else labels_in(Stage.PARALLEL, Stage.SERIAL),
            1,
        )
        if drivers and drivers[0] in labels_in(Stage.PARALLEL):
            drivers += draw(labels_in(Stage.PARALLEL), 1 + below(2))
        fault: list[External] = []
        if faults and below(2):
            choice = faults[below(len(faults))]
            drawn = offer(choice, below, nodes, index)
            fault = [
                replace(event, group=f"{choice.name}#{index + 1}" * (len(drawn) > 1))
                for event in drawn
            ]
        yield from round_of(
            [*drivers, *draw(labels_in(Stage.ANYTIME), below(2) or not drivers)], fault
        )
    for label in labels_in(*_CHECKS):
        yield from round_of([label])


def _running_commands(histories: Iterable[Sequence[ClientEvent]]) -> list[str]:
    """Return the labels of the commands that have begun and not ended."""
    running: list[str] = []
    for event in (event for history in histories for event in history):
        if event.type == INVOKE:
            running.append(event.f)
        else:
            running.remove(event.f)
    return running


def _is_idle(view: View) -> bool:
    """Return whether no input is waiting, no fault is in force, and no test command is running."""
    is_offered = any(event[0] >= FIRST_EXTERNAL for event in view.run_facts().enabled())
    return not (
        is_offered or view.faults or _running_commands(view[client].history for client in CLIENTS)
    )


@dataclass(frozen=True, slots=True)
class CommandRules:
    """The invariant that test commands succeed. Under faults, drivers may fail.

    It also refuses a run that breaks the order of the stages, so that the minimizer keeps that order.
    """

    needs_first: bool
    name: str = "command"
    doc: str = "Each test command exits with 0, except for drivers in a run with faults."

    def start(self) -> Memory:
        """Return the initial memory: no event of any client's history has been checked yet."""
        return (0,) * len(CLIENTS)

    def check(self, view: View, memory: Memory) -> tuple[Memory, Detail | None]:
        """Report a test command that failed although it had to succeed, and check the order of new ones."""
        assert isinstance(memory, tuple)  # how much of each client's history has been checked
        histories = [view[client].history for client in CLIENTS]
        before = [history[:checked] for history, checked in zip(histories, memory, strict=True)]
        ended = [event.f for history in before for event in history if event.type != INVOKE]
        for client, history, checked in zip(CLIENTS, histories, memory, strict=True):
            for event in history[checked:]:
                stage = _stage_of(event.f)
                was_disturbed = view.run_facts().steps_since_fault() <= view.events
                if event.type == INVOKE:
                    self._check_order(event.f, _running_commands(before), ended, bool(view.faults))
                elif event.type != OK and (stage in (Stage.FIRST, *_CHECKS) or not was_disturbed):
                    return memory, _describe_failure(view, client, event.f, not ended)
        return tuple(map(len, histories)), None

    def _check_order(
        self, label: str, running: list[str], ended: Sequence[str], has_fault: bool
    ) -> None:
        """Raise ContractError if a command starts at a time that its stage forbids."""
        stage = _stage_of(label)
        others = {_stage_of(other) for other in running}
        if stage is Stage.FIRST or stage in _CHECKS:
            is_early = has_fault or bool(others)
        elif stage is Stage.ANYTIME:
            is_early = not others <= {*_DRIVERS, Stage.ANYTIME}
        else:
            is_early = not others <= {Stage.ANYTIME, *[stage] * (stage is Stage.PARALLEL)}
        has_first = any(_stage_of(other) is Stage.FIRST for other in ended)
        if is_early or (self.needs_first and stage is not Stage.FIRST and not has_first):
            awaited = ", ".join(running) or "a fault or the first_ command"
            raise ContractError(
                f"the test command {label} could not start, because {awaited} had not ended in"
                " time",
                remedy="let every test command end, also when the service does not answer",
            )


def _describe_failure(view: View, client: str, label: str, is_first: bool) -> Detail:
    """Describe a failed test command with its last line of output, and with advice if it ran first."""
    last = next(reversed(view.printed(client)), "")
    text = f"the test command {label} failed" + (f": {last[:200]}" if last else "")
    advice = (
        f"It fails even though no other command has ended before it. Start the service, and run {label}"
        " by hand; --serve COMMAND tells demi how to start the service."
    )
    return Detail((client,), text, label, advice=advice * is_first)
