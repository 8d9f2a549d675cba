"""The built-in `hashicorp_raft`, compiled from the `node.go` beside this file so that it can be edited.

If the first folder of the PATH is a GOPATH with `raft` and `raft-boltdb`, those take the place of Debian's.
"""

import os
from pathlib import Path

from demi.targets.hashicorp_raft import build, target

__all__ = ["target"]

build._SOURCE = Path(__file__).with_name("node.go")
# A recheck looks for the edited source beside the target.
target._adapter._folder = build._SOURCE.parent
RELEASE = Path(os.environ["PATH"].partition(os.pathsep)[0])
if (LIBRARY := RELEASE / "src/github.com/hashicorp/raft").is_dir():
    build.DEBIAN_GOPATH = Path(f"{RELEASE}{os.pathsep}{build.DEBIAN_GOPATH}")
    build._LIBRARY = LIBRARY
build.compile_node.cache_clear()  # Importing the target has compiled its own program.
