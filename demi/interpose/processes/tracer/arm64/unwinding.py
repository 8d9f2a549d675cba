"""Name the registers and instructions by which stacks and variables are found without symbols.

Source: "DWARF register names" in "DWARF for the Arm 64-bit Architecture".
"""

from __future__ import annotations

from collections.abc import Iterator
from itertools import pairwise

from demi.interpose.processes.tracer.arm64.instructions import SIZE, decode, signed_field

FRAME_POINTER = 29
STACK_POINTER = 31
RETURN_ADDRESS = 30
_SCALES = {0xF9400000: 8, 0x91000000: 1}  # of the offsets of `ldr` and `add`


def loaded_variables(code: bytes, address: int) -> Iterator[int]:
    """Yield the addresses of the global variables that the code at `address` seems to load."""
    for index, (first, second) in enumerate(pairwise(decode(code))):
        is_page = first & 0x9F000000 == 0x90000000  # adrp
        if is_page and (scale := _SCALES.get(second & 0xFFC00000)):
            page = (address + SIZE * index >> 12) + (
                signed_field(first, 5, 19) << 2 | first >> 29 & 3
            )
            yield (page << 12) + scale * (second >> 10 & 0xFFF)
