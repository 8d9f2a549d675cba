"""An application that only runs os-ken's topology discovery, which should probe every link indefinitely.

With os-ken 4.2.2 and its native hub, probing stops after a second because `hub.Event.wait(timeout)`
never times out. The handler of a disconnected switch also blocks forever, because `hub.kill()` does not
end the sending thread. The variant `mended` patches both.
"""

from __future__ import annotations

from typing import Any

from os_ken import cfg
from os_ken.base import app_manager
from os_ken.controller import controller
from os_ken.lib import hub
from os_ken.topology import event

cfg.CONF.register_cli_opts([cfg.StrOpt("variant", default="")])
CHECK = 0.1  # seconds between two looks of a mended wait


def _wait(self: Any, timeout: float | None = None) -> bool:
    """Replace `hub.Event.wait` with a polling version that honours its timeout."""
    waited = 0.0
    while not self.is_set() and (timeout is None or waited < timeout):
        hub.sleep(CHECK)
        waited += CHECK
    return bool(self.is_set())


def _receive(self: Any) -> None:
    """Run os-ken's receive loop, and stop the sending thread when it ends."""
    _plain(self)
    self.send(b"", close_socket=True)


_plain = controller.Datapath._recv_loop


class Discovery(app_manager.OSKenApp):
    """An os-ken application that subscribes to link events, which starts the topology discovery."""

    _EVENTS = (event.EventLinkAdd,)

    def __init__(self, *args: object, **kwargs: object) -> None:
        super().__init__(*args, **kwargs)
        if cfg.CONF.variant == "mended":
            hub.Event.wait = _wait
            controller.Datapath._recv_loop = _receive


app_manager.require_app("os_ken.topology.switches")
