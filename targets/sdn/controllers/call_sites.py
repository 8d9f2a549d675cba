"""Remember which lines of a controller's application have sent each OpenFlow message."""

from __future__ import annotations

import os
import re
import sys
from collections.abc import Callable
from functools import cache, wraps
from types import FrameType
from typing import Any

from demi.core.errors import is_user_file
from demi.core.locations import CodePoint

Stack = tuple[CodePoint, ...]
_AS_IMPORTED = os.path.dirname(os.path.dirname(__file__)) + "/"
_SIMULATOR = os.path.realpath(_AS_IMPORTED) + "/"
_BUNDLED_APPLICATIONS = (f"{_SIMULATOR}apps/", f"{_SIMULATOR}controllers/ryu_apps/")
_FRAMEWORK = re.compile(
    r"/(os_ken|ryu)/(base|cmd|controller|lib|ofproto)/|/oslo_config/|/netaddr/|/eventlet/"
    r"|/(org/jboss|io)/netty/"
    r"|/pox/(lib/|boot\.py|core\.py|openflow/(__init__|of_01|libopenflow_01)\.py)"
)


@cache
def is_simulator_file(path: str) -> bool:
    """Return whether a file belongs to the simulated network, or to the framework below an application."""
    # While a controller with a disk in memory runs, `realpath` follows no links.
    real = os.path.realpath(path).replace(_AS_IMPORTED, _SIMULATOR)
    if real.startswith(_SIMULATOR):
        return not real.startswith(_BUNDLED_APPLICATIONS)
    return _FRAMEWORK.search(real) is not None


@cache
def _is_application_file(path: str) -> bool:
    return is_user_file(path) and not is_simulator_file(path)


class CallSites:
    """The application's stack for each write of a controller that the network has not yet collected."""

    def __init__(self) -> None:
        self._stacks: dict[tuple[int, bytes], Stack] = {}

    def clear(self) -> None:
        """Forget the writes of an earlier run."""
        self._stacks.clear()

    def note(self, dpid: int, data: bytes) -> None:
        """Take the running thread for the sender of some bytes, if it is inside the application."""
        points = []
        frame: FrameType | None = sys._getframe(1)
        while frame is not None:
            # Each read of `f_code` calls the audit hooks, and most frames are the framework's.
            module_file = frame.f_globals.get("__file__")
            if not module_file or _is_application_file(module_file):
                code = frame.f_code
                if _is_application_file(code.co_filename):
                    points.append(CodePoint(code.co_filename, frame.f_lineno, code.co_qualname))
            frame = frame.f_back
        self.add(dpid, data, tuple(points))

    def add(self, dpid: int, data: bytes, stack: Stack) -> None:
        """Remember the stack that has sent some bytes, unless it is empty."""
        if stack:
            self._stacks[dpid, bytes(data)] = stack

    def take(self, dpid: int, data: bytes) -> Stack:
        """Return and forget the stack that has sent some bytes, innermost frame first."""
        return self._stacks.pop((dpid, bytes(data)), ())


def watch_datapaths(controller_module: Any, note: Callable[[int, bytes], None]) -> None:
    """Call `note` whenever os-ken queues a message. Another thread writes it, with another stack."""
    send = controller_module.Datapath.send

    @wraps(send)
    def send_and_note(datapath: Any, buf: bytes, *arguments: Any, **options: Any) -> Any:
        if isinstance(buf, bytes | bytearray):
            note(datapath.id, buf)
        return send(datapath, buf, *arguments, **options)

    controller_module.Datapath.send = send_and_note
