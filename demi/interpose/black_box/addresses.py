"""Reserve the loopback addresses on which the programs of one black-box world listen.

A block `127.N.0.0/16` belongs to whoever has bound a certain UDP port of `127.0.0.1`. Unlike a lock file,
a port is shared by exactly those who share the addresses, whatever their user or temporary folder.
"""

from __future__ import annotations

import errno
import socket

from demi.core.errors import EnvironmentFailure

BLOCKS = range(10, 255)
_BASE_PORT = 29000  # This lies below the ports that Linux and macOS give to clients.


class AddressBlock:
    """The first free block. It stays reserved until every copy of the socket `lock` is closed."""

    def __init__(self) -> None:
        """Reserve a block. Raises EnvironmentFailure if none is available."""
        self.lock = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
        reason = "all are in use"
        for number in BLOCKS:
            try:
                self.lock.bind(("127.0.0.1", _BASE_PORT + number))
            except OSError as error:
                if error.errno == errno.EADDRINUSE:
                    continue
                reason = str(error)
                break
            self._number = number
            return
        self.lock.close()
        raise EnvironmentFailure(
            f"demi cannot reserve loopback addresses for a black box: {reason}",
            where=f"UDP ports {_BASE_PORT + BLOCKS[0]} to {_BASE_PORT + BLOCKS[-1]} of 127.0.0.1",
            remedy="use fewer workers, and check that the loopback interface is up",
        )

    def address(self, src: int, dst: int) -> str:
        """Return the address at which node `src` sees node `dst`."""
        return f"127.{self._number}.{src + 1}.{dst + 1}"
