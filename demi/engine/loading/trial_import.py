"""Find out what a module holds by importing it where it can change nothing.

The import runs in a confined child, on a simulated host, so a module that resets a database or deletes a
folder works on copies. The child reports names and an error, and everything else ends with it.
"""

from __future__ import annotations

import contextlib
import os
import sys
import warnings
from collections.abc import Callable
from types import ModuleType
from typing import NoReturn

import msgspec

from demi.confinement import child
from demi.confinement.policy import Policy
from demi.core.errors import ContractError, DemiError, TargetError, TargetImportError
from demi.engine.loading.importing import guarded_import

# The parent reads the report after the child has ended, so all of it must fit into a pipe.
_NAMES_MAX = 20
_TEXT_MAX_CHARACTERS = 600
_PIPE_BYTES = 65_536


class ModuleContents(msgspec.Struct):
    """What a trial import has shown."""

    has_target: bool = False
    applications: list[str] = []
    """The names of its web applications, or else those of the functions that make one."""
    is_complete: bool = False
    """Whether the import ran to its end."""
    what: str = ""
    where: str = ""
    remedy: str = ""

    @property
    def error(self) -> TargetError:
        """Why the module has given no target."""
        kind = TargetError if self.is_complete else TargetImportError
        return kind(self.what, where=self.where, remedy=self.remedy)


def try_import(
    import_module: Callable[[], ModuleType],
    select_target: Callable[[ModuleType], object],
    name: str,
    spec: str,
) -> ModuleContents:
    """Import a module in a confined child, and return what it holds.

    Args:
        import_module: Imports the module.
        select_target: Raises TargetError unless the module has the target that the user has named.
        name: The module's key in `sys.modules`.
        spec: The target's name as the user wrote it, for error messages.
    """
    reader, writer = os.pipe()
    with open(reader, "rb", buffering=0) as reports, open(writer, "wb", buffering=0) as outlet:

        def report() -> NoReturn:
            try:
                silence = os.open(os.devnull, os.O_RDWR)
                for stream in range(
                    3
                ):  # A script may ask a question, and the real import prints again.
                    os.dup2(silence, stream)
                with open(silence, "w", encoding="utf-8") as sys.stdout:
                    sys.stderr = sys.stdout
                    outlet.write(
                        msgspec.json.encode(_inspect(import_module, select_target, name, spec))
                    )
            finally:
                os._exit(0)

        _run_in_child(report)
        os.set_blocking(reader, False)
        if message := reports.read(_PIPE_BYTES):
            return msgspec.json.decode(message, type=ModuleContents)
    return ModuleContents(
        what="cannot import the target: the import ended its process",
        where=spec,
        remedy="move what the file does as a script under if __name__ == '__main__'",
    )


def _run_in_child(function: Callable[[], NoReturn]) -> None:
    if child.available_enforcement().connections:
        # Ctrl-C is not forwarded: it interrupts this process, which then kills the child.
        if child.fork_confined(Policy(), forwarded=()) is None:
            function()
        return
    child.flush_streams()
    with warnings.catch_warnings():
        warnings.simplefilter("ignore", DeprecationWarning)  # about the caller's threads
        pid = os.fork()
    if pid == 0:
        function()  # Without help from the kernel, the simulated host is the only protection.
    os.waitpid(pid, 0)


def _inspect(
    import_module: Callable[[], ModuleType],
    select_target: Callable[[ModuleType], object],
    name: str,
    spec: str,
) -> ModuleContents:
    from demi.interpose.asyncio.host import Host, Service
    from demi.interpose.asyncio.world import AsyncioWorld
    from demi.interpose.python.sandbox import refuse_unprotected_clients
    from demi.webapp.inprocess.discovery import IMPORT_SECONDS, run_until_quiescent
    from demi.webapp.loading import list_applications

    contents = ModuleContents()
    ended: list[BaseException | None] = []

    async def main(host: Host) -> None:
        try:
            refuse_unprotected_clients()
            module = import_module()
            contents.is_complete = True
            select_target(module)
            contents.has_target = True
            ended.append(None)
        except BaseException as error:
            ended.append(error)

    try:
        with guarded_import(spec):
            world = AsyncioWorld(
                {"import": Service(main)}, threads=True, step_seconds=IMPORT_SECONDS
            )
            failure = world.current.failure or run_until_quiescent(world, until=lambda: bool(ended))
            if not ended:
                raise ContractError(failure.message if failure else "it does not end")
            if ended[0] is not None:
                raise ended[0]
    except DemiError as error:
        contents.what, contents.where, contents.remedy = (
            text[:_TEXT_MAX_CHARACTERS] for text in (error.what, error.where, error.remedy)
        )
    # A module that serves its application when it is imported never ends, but has defined it by then.
    if name in sys.modules:
        with contextlib.suppress(
            Exception
        ):  # A lazy object may raise anything when it is inspected.
            contents.applications = list_applications(sys.modules[name])[:_NAMES_MAX]
    return contents
