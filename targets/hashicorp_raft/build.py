"""Compile the member of the cluster against Debian's packages of the library."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
import tempfile
from functools import cache
from hashlib import sha256
from pathlib import Path

from demi.core.errors import TargetError

DEBIAN_GOPATH = Path("/usr/share/gocode")
INSTALL = (
    "apt-get install golang-go golang-github-hashicorp-raft-dev"
    " golang-github-hashicorp-raft-boltdb-dev"
)
_SOURCE = Path(__file__).with_name("node.go")
_LIBRARY = DEBIAN_GOPATH / "src/github.com/hashicorp/raft"


def find_missing() -> str:
    """Return what must be installed before the member can be compiled, or "" if nothing."""
    if shutil.which("go") is None:
        return "the Go compiler"
    absent = [path for path in (_LIBRARY, _LIBRARY.with_name("raft-boltdb")) if not path.is_dir()]
    return f"the Go package {absent[0].name}" if absent else ""


@cache
def compile_node() -> Path:
    """Return the program, which is kept in the user's cache folder. Raises TargetError."""
    if missing := find_missing():
        raise TargetError(f"{missing} is not installed", remedy=INSTALL)
    sources = b"".join(path.read_bytes() for path in (_SOURCE, *sorted(_LIBRARY.glob("*.go"))))
    cache_folder = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache")
    program = cache_folder / "demi" / f"hashicorp_raft-{sha256(sources).hexdigest()[:12]}" / "node"
    if program.exists():
        return program
    print("demi: compiling the Go node of hashicorp_raft, which is done once", file=sys.stderr)
    program.parent.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory(dir=program.parent) as folder:
        settings = {"GO111MODULE": "off", "GOPATH": str(DEBIAN_GOPATH), "CGO_ENABLED": "0"}
        done = subprocess.run(
            ["go", "build", "-trimpath", "-o", f"{folder}/node", _SOURCE.name],
            cwd=_SOURCE.parent,
            env={**os.environ, **settings, "GOCACHE": f"{folder}/cache", "GOFLAGS": ""},
            capture_output=True,
            text=True,
            check=False,
        )
        if done.returncode:
            raise TargetError(
                f"node.go does not compile: {done.stderr.strip()[-300:]}", remedy=INSTALL
            )
        os.replace(f"{folder}/node", program)  # Another search may be compiling it, too.
    return program
