"""The in-process entry point for POX, whose command line is in an environment variable."""

from __future__ import annotations

import json
import os
from importlib import import_module


def main() -> None:
    """Boot POX, as the controller's main thread."""
    import_module("pox.boot").boot(json.loads(os.environ["DEMI_POX_ARGUMENTS"]))
