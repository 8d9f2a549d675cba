"""Let each reload of a controller bring the next of several configurations."""

from __future__ import annotations

import shlex
from pathlib import Path

from demi.core.errors import TargetError
from demi.targets.sdn.controllers.interface import Controller
from demi.targets.sdn.controllers.wrapped import Wrapped
from demi.targets.sdn.store import Store


def read_configurations(setting: str) -> tuple[list[bytes], str]:
    """Return the contents of the files that `configs` names, and their suffix. Raises TargetError."""
    files = [Path(word) for word in shlex.split(setting)]
    try:
        return [file.read_bytes() for file in files], files[0].suffix if files else ""
    except OSError as error:
        raise TargetError(
            f"configs: cannot read {error.filename}: {error.strerror}",
            remedy='name the files, as in --configs "first.yaml second.yaml"',
        ) from None


class Configurations:
    """The files that the setting `configs` names, and the one file in which a controller finds them."""

    def __init__(self, setting: str, store: Store) -> None:
        """Read the files. Raises TargetError."""
        self._contents, suffix = read_configurations(setting)
        self.path = Path(store.path, f"config{suffix}")
        self.choose(0)

    def choose(self, number: int) -> None:
        """Put a configuration in its place. After the last one comes the first again."""
        self.path.write_bytes(self._contents[number % len(self._contents)])


class Reconfigured(Wrapped):
    """A controller that begins each run with the first configuration."""

    def __init__(self, inner: Controller, configurations: Configurations) -> None:
        super().__init__(inner)
        self._configurations = configurations
        self._reloads = 0

    def start(self, seed: int) -> None:
        """Start the controller with the first configuration."""
        self._reloads = 0
        self._configurations.choose(0)
        super().start(seed)

    def reload(self) -> None:
        """Let the controller read the next configuration."""
        self._reloads += 1
        self._configurations.choose(self._reloads)
        super().reload()
