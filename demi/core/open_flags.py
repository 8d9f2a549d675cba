"""Flags of `open` that Linux has, but that not every build of Python names."""

import os

# Python leaves the name out if it was compiled against old headers, as conda-forge's 3.11 was.
O_PATH: int = getattr(os, "O_PATH", 0o10000000)
