"""Let servers begin with an older release, whose folder lies beside that of the one on the PATH."""

import shutil
from pathlib import Path

import demi


def upgraded_from(release, commands):
    program = next(iter(commands.values())).split()[0]
    parents = Path(shutil.which(program)).parents
    folder = next((one / release for one in parents if (one / release).is_dir()), Path(release))
    folder = folder / "bin" if (folder / "bin").is_dir() else folder
    return {
        name: demi.Server(f"{folder}/{command}", upgrade=command)
        for name, command in commands.items()
    }
