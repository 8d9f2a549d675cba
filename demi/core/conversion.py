"""Convert JSON data into typed values, from any thread.

msgspec publishes its description of a class before it has filled that in. A second thread that converts
to the same class in this moment crashes the interpreter, so conversions take turns.
"""

from __future__ import annotations

from _thread import allocate_lock

import msgspec

_turn = allocate_lock()


def convert[Value](data: object, kind: type[Value]) -> Value:
    """Return decoded JSON as a value of a type. Raises msgspec.ValidationError."""
    with _turn:
        return msgspec.convert(data, kind)
