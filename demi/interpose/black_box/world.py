"""Define `BlackBoxWorld`, which runs programs in real time where ptrace is unavailable."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any

from demi.core.errors import TargetError
from demi.core.events import Event, External, Kind
from demi.core.locations import WORKLOAD_CLIENT, Suspension
from demi.core.world import Capabilities, Step
from demi.faults.recognize import is_interrupt, kind_of
from demi.interpose.black_box.addresses import AddressBlock
from demi.interpose.black_box.machines import GO_ON, STOP, BoxMachines, BoxProgram
from demi.interpose.black_box.protection import can_protect_files, describe_exposure
from demi.interpose.processes.programs.program import command_of
from demi.interpose.processes.programs.project_files import copy_files, list_class_path
from demi.interpose.processes.programs.script_imports import list_script_files
from demi.interpose.processes.world import ProcessWorld

SILENCE_SECONDS = 1.0  # timeouts that are longer do not come when nothing else happens


class BlackBoxWorld(ProcessWorld):
    """A `ProcessWorld` that intercepts nothing but connections.  Its arguments are the same."""

    kernel: Any
    _block: AddressBlock | None = None

    def __init__(self, *args: Any, **options: Any) -> None:
        """Initialize like `ProcessWorld`, and declare in the capabilities that runs cannot be replayed
        exactly.
        """
        super().__init__(*args, **options)
        timers = self.capabilities.timers
        fatal_lines = self.capabilities.fatal_lines
        self.capabilities = Capabilities(
            "fifo", timers, exact=False, tier="T2", how="black box", fatal_lines=fatal_lines
        )
        self._stopped: set[int] = set()
        self._printers: dict[int, int] = {}  # the node behind each printed line of the log

    def _make_kernel(self) -> Any:
        """Create the black-box machines in place of the ptrace supervisor."""
        return BoxMachines(self.names, self._address, self.notices.add)

    def _address(self, src: int, dst: int) -> str:
        """Return the loopback address at which node `src` sees node `dst`, unique to this world."""
        if self._block is None:
            self._block = AddressBlock()
            # A search kills its workers, and their programs listen until the keeper has ended them.
            self.kernel.keeper.held = [self._block.lock.fileno()]
        return self._block.address(src, dst)

    def addresses(self, node: int) -> Mapping[str, str]:
        """Return the address at which a node sees each node, by name."""
        return {name: self._address(node, other) for other, name in enumerate(self.names)}

    # ---- programs

    def boot(self, node: int) -> None:
        """Start a node's program, and put proxies in front of its ports."""
        super().boot(node)
        self.kernel.find_ports(self.kernel.hosts[node])

    def _prepare(self, node: int, folder: Path, fresh: bool) -> None:
        """Skip the preparation of a node's simulated environment, since black-box programs see the real
        machine.
        """

    def _start(self, node: int, words: Sequence[str]) -> Any:
        """Start a command in a node's folder, as a real process."""
        host = self.kernel.hosts[node]
        assert self._place is not None
        folder = self._place.path / host.name
        copy_files([*words, *list_class_path(words, self._beside)], folder, self._beside)
        copy_files(list_script_files(words, self._beside), folder, self._beside)
        environment = self._servers[node].environment
        command = command_of(words, folder, self.addresses(node), environment)
        if can_protect_files():
            (temporary := self._place.path / f"{host.name}.tmp").mkdir(exist_ok=True)
            variables = {"TMPDIR": str(temporary), **command.environment}
            real_folders = tuple(self._servers[node].real_folders)
            command = replace(command, environment=variables, real_folders=real_folders)
            command = replace(command, writable=str(self._place.path))
        if host.main is None and not isinstance(host.output, partial):
            host.output = partial(self._take_line, node, host.output)
        return self.kernel.start(host, command, reads=host.main is None)

    def describe_exposure(self) -> str:
        """Return what its programs can reach on the real machine."""
        return describe_exposure(can_protect_files())

    def _take_line(self, node: int, output: Callable[..., None], *line: object) -> None:
        known = len(self._log)
        output(*line)
        self._printers.update(dict.fromkeys(range(known, len(self._log)), node))

    def _hand_over_log(self, step: Step) -> None:
        """Also sort the lines by node, since all nodes go on during the step of one."""
        logs: list[list[str]] = [[] for _ in self.names]
        for index, line in enumerate(self._log):
            logs[self._printers.get(index, step.event[1])].append(line)
        step.boot_logs = logs
        self._printers.clear()
        super()._hand_over_log(step)

    def _give_input(self, host: Any, main: Any) -> None:
        """Connect a node's input events to its main program's standard input."""
        host.stdin = BoxInput(main)

    def input(self, external: External) -> object:
        """Validate an input. Raises TargetError for faults that need interception."""
        kind = kind_of(external)
        if kind is not None and not ((kind.native and kind.stored_label) or is_interrupt(external)):
            raise TargetError(
                f"the fault {external.label} is not possible in black-box mode",
                where=external.id,
                remedy="use crashes, pauses or cuts, which work on black boxes",
            )
        return super().input(external)

    # ---- steps

    def reset(self, seed: int) -> Step:
        """Start a new run."""
        self._stopped = set()
        return super().reset(seed)

    def take(self, event: Event) -> Step:
        """Execute an event, and stop or continue the processes of nodes that were paused or resumed."""
        if event[0] != Kind.TIMER:
            for host in self.kernel.hosts:
                host.restless = True
        step = super().take(event)
        step.wide = True  # the others went on, too
        for node in self.paused ^ self._stopped:
            for program in self.kernel.hosts[node].processes:
                program.signal(STOP if node in self.paused else GO_ON)
        self._stopped = {*self.paused}
        return step

    def settle(self, node: int) -> None:
        """Wait until a node is idle, and record the nodes whose programs have exited."""
        super().settle(node)
        for other, host in enumerate(self.kernel.hosts):
            if host.ended and host.up:
                self._handle_exit(other)

    def _advance_time(self, node: int) -> None:
        """Let real time pass until a program sends or prints something, or silence sets in."""
        step = self.current
        happened = self.kernel.wait(SILENCE_SECONDS, lambda: bool(step.sent or self._log))
        for host in self.kernel.hosts:
            host.restless = happened or host.name == WORKLOAD_CLIENT  # That one only pauses.
            self.kernel.find_ports(host)
        for other in range(len(self.names)):
            if other == node or not happened:
                self.settle(other)

    # The stacks of programs that are not traced cannot be read.

    def locate_before(self, event: Event) -> Sequence[Suspension]:
        return ()

    def locate_after(self, step: Step) -> Sequence[Suspension]:
        return ()

    def locate_unfinished(self) -> Sequence[Suspension]:
        return ()

    def close(self) -> None:
        """Kill all programs, and release the world's resources."""
        super().close()
        self.kernel.close()
        if self._block is not None:
            self._block.lock.close()
            self._block = None


class BoxInput:
    """The standard input of a program."""

    def __init__(self, program: BoxProgram) -> None:
        self._pipe = program.child.stdin

    def out(self, data: bytes) -> None:
        """Write to the program's standard input, unless it has closed it."""
        try:
            if self._pipe is not None:
                self._pipe.write(data)
        except BrokenPipeError:
            self._pipe = None
