"""Name the registers and instructions by which stacks and variables are found without symbols.

Source: "DWARF Register Number Mapping" in the System V ABI for AMD64.
"""

from __future__ import annotations

import re
from collections.abc import Iterator

FRAME_POINTER = 6
STACK_POINTER = 7
RETURN_ADDRESS = 16
"""The numbers that call frame information gives to these registers."""
_LOAD = re.compile(rb"(?=[\x48\x4c]\x8b[\x05\x0d\x15\x1d\x35\x3d](....))", re.S)
_LOAD_SIZE = 7  # of `mov REGISTER, [rip + DISTANCE]`


def loaded_variables(code: bytes, address: int) -> Iterator[int]:
    """Yield the addresses of the global variables that the code at `address` seems to load."""
    for load in _LOAD.finditer(code):
        yield address + load.start() + _LOAD_SIZE + int.from_bytes(load[1], "little", signed=True)
