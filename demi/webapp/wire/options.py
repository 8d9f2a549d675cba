"""Define what the user can choose for a command, and keep those choices for a replay."""

from __future__ import annotations

import os
import re
import shlex
from hashlib import sha256
from pathlib import Path
from urllib.parse import urlsplit

import msgspec
from msgspec.structs import replace

from demi.core.errors import TargetError, UsageError
from demi.core.redaction import gather_secrets
from demi.core.secrets import mask_arguments
from demi.machine.addresses import is_local
from demi.webapp.scenes.messages import check_skip_pattern

TARGET_NAME = "command-races"
"""The target that the traces of this backend name."""
CONSENT = "--allow-escape socket"
STORED_COMMANDS = ".demi/commands"


class CommandOptions(msgspec.Struct, frozen=True):
    """A test command, and how its application reaches demi. The fields are the options of `demi races`."""

    command: tuple[str, ...] = ()
    servers: tuple[str, ...] = ()
    """The values of `--with`."""
    variables: tuple[str, ...] = ()
    copy: str = ""
    server: str = ""
    start: str = ""
    port: int = 0
    skip: str = ""
    hosts: tuple[str, ...] = ()
    """The database servers that are not local, but on which `copy` may create a database."""
    allows_outside: bool = False
    folder: str = ""

    @property
    def title(self) -> str:
        """The command as reports show it."""
        return shlex.join(mask_arguments(self.command)) or "a client"

    @property
    def is_self_started(self) -> bool:
        """Whether the user starts the application, so that demi can neither confine nor restart it."""
        return bool(self.server and not self.start)

    @property
    def server_address(self) -> tuple[str, int] | None:
        """The host and the port of `--server`. Raises UsageError."""
        if not self.server:
            return None
        text = f"localhost:{self.server}" if self.server.isdecimal() else self.server
        try:
            url = urlsplit(text if "://" in text else f"http://{text}")
            if url.scheme == "http" and url.hostname and is_local(url.hostname):
                return url.hostname, url.port or 80
        except ValueError:
            pass
        raise UsageError(
            f"{self.server!r} is not the address of a plain HTTP server on this machine",
            where="--server",
            remedy="write it like http://localhost:3000",
        )

    def check(self) -> None:
        """Raise UsageError for options that contradict each other or cannot be read."""
        if not (self.command or self.server_address):
            remedy = "give the command of your tests, as in demi races -- npm test"
            raise UsageError("there is no command", remedy=remedy)
        if self.start and not self.server_address:
            remedy = "add its address, as in --server http://localhost:3000"
            raise UsageError(
                "demi cannot tell when the application is ready", where="--start", remedy=remedy
            )
        check_skip_pattern(self.skip)

    @property
    def key(self) -> str:
        """The name under which `keep` stores these options. It is the same in every checkout."""
        return sha256(msgspec.json.encode(replace(self, folder=""))).hexdigest()[:16]

    def keep(self, root: Path) -> None:
        """Store the options in a project. A trace is data that anybody may have written, so it names its
        command only by `key`, and never makes demi run what the user has not run here.
        """
        (root / STORED_COMMANDS).mkdir(
            mode=0o700, parents=True, exist_ok=True
        )  # They may hold a password.
        kept = replace(self, folder=os.path.relpath(self.folder, root))
        redacted = gather_secrets().stand_ins.data(msgspec.to_builtins(kept))
        (root / STORED_COMMANDS / f"{self.key}.json").write_bytes(msgspec.json.encode(redacted))

    @classmethod
    def load(cls, root: Path, key: str) -> CommandOptions:
        """Return the options that `keep` has stored. Raises TargetError."""
        try:
            if re.fullmatch("[0-9a-f]{16}", key):
                stored = msgspec.json.decode((root / STORED_COMMANDS / f"{key}.json").read_bytes())
                kept = msgspec.convert(gather_secrets().originals.data(stored), cls)
                return replace(kept, folder=str(root / kept.folder))
        except OSError, msgspec.DecodeError:
            pass
        raise TargetError(
            "the command of this race has not been run in this folder, and demi takes none from a trace",
            remedy="run demi races here once, with the same options and command",
        )
