"""Read zstd with the system's library.

A package for it must not be installed: aiohttp, urllib3 and httpx would find it and send other headers, and
the stored traces of their users would no longer replay.
"""

from __future__ import annotations

import ctypes
import io
from functools import cache
from typing import IO, Any
from weakref import finalize

from demi.core.errors import TargetError

_BLOCK_BYTES = 1 << 17


class _Buffer(ctypes.Structure):
    """`ZSTD_inBuffer` and `ZSTD_outBuffer`."""

    _fields_ = (("data", ctypes.c_char_p), ("size", ctypes.c_size_t), ("position", ctypes.c_size_t))


@cache
def load_library() -> ctypes.CDLL:
    """Return libzstd, or raise TargetError."""
    try:
        library = ctypes.CDLL("libzstd.so.1")
    except OSError:
        raise TargetError(
            "an image is compressed with zstd", remedy="apt-get install libzstd1"
        ) from None
    library.ZSTD_createDStream.restype = ctypes.c_void_p
    library.ZSTD_decompressStream.restype = ctypes.c_ssize_t  # Errors are negative.
    return library


class ZstdReader(io.RawIOBase):
    """The content of a compressed file. Seeking backwards reads it again from its start."""

    def __init__(self, file: IO[bytes]) -> None:
        self._file = file
        self._library = load_library()
        self._stream = ctypes.c_void_p(self._library.ZSTD_createDStream())
        finalize(self, self._library.ZSTD_freeDStream, self._stream)
        self._rewind()

    def _rewind(self) -> None:
        self._library.ZSTD_initDStream(self._stream)
        self._file.seek(0)
        self._input = _Buffer()
        self._position = 0

    def readable(self) -> bool:
        return True

    def seekable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int:
        memory = (ctypes.c_char * len(buffer)).from_buffer(buffer)
        output = _Buffer(ctypes.addressof(memory), len(buffer))
        while output.size and not output.position:
            if self._input.position == self._input.size:
                data = self._file.read(_BLOCK_BYTES)
                self._input = _Buffer(data, len(data))
            both = ctypes.byref(output), ctypes.byref(self._input)
            if self._library.ZSTD_decompressStream(self._stream, *both) < 0:
                raise ValueError("its zstd data is damaged")
            if not self._input.size:
                break
        self._position += output.position
        return int(output.position)

    def seek(self, offset: int, whence: int = io.SEEK_SET) -> int:
        if whence == io.SEEK_END:
            raise io.UnsupportedOperation("the size of the content is unknown")
        offset += self._position if whence == io.SEEK_CUR else 0
        if offset < self._position:
            self._rewind()
        while self._position < offset and self.read(min(offset - self._position, _BLOCK_BYTES)):
            pass
        return self._position
