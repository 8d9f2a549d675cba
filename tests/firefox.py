"""A headless Firefox, driven over WebDriver BiDi."""

from __future__ import annotations

import base64
import json
import shutil
import subprocess
import tempfile
from contextlib import ExitStack
from pathlib import Path

from browser import REPLY_SECONDS, Tab
from websockets.sync.client import connect

FIREFOX = next(filter(None, map(shutil.which, ("firefox-esr", "firefox"))), None)
PREFERENCES = {
    # Firefox would else ask for updates and lists. Loopback is exempt from the proxy, which is no server.
    "network.proxy.type": 1,
    "network.proxy.socks": "127.0.0.1",
    "network.proxy.socks_port": 0,
    "network.dns.disabled": True,
}


KEYS = {"Enter": "\ue007", "Tab": "\ue004", "Escape": "\ue00c", "ArrowDown": "\ue015"}


class FirefoxPage(Tab):
    def __init__(self):
        self._sent = 0
        self.errors = []
        self._open = ExitStack()
        profile = self._open.enter_context(tempfile.TemporaryDirectory(ignore_cleanup_errors=True))
        lines = (f"user_pref({json.dumps(k)}, {json.dumps(v)});\n" for k, v in PREFERENCES.items())
        Path(profile, "user.js").write_text("".join(lines))
        words = [FIREFOX, "--headless", "--profile", profile, "--remote-debugging-port=0"]
        pipes = {"stdout": subprocess.DEVNULL, "stderr": subprocess.PIPE, "text": True}
        browser = self._open.enter_context(subprocess.Popen(words, **pipes))
        self._open.callback(browser.terminate)
        address = next(line for line in browser.stderr if "BiDi listening" in line).split()[-1]
        socket = connect(f"{address}/session", max_size=None, proxy=None)
        self._socket = self._open.enter_context(socket)
        self._call("session.new", capabilities={})
        self._call("session.subscribe", events=["log.entryAdded"])
        self._top = self._context = self._call("browsingContext.create", type="tab")["context"]

    def __enter__(self):
        return self

    def __exit__(self, *error):
        self._open.close()

    def _call(self, method, **params):
        self._sent += 1
        self._socket.send(json.dumps({"id": self._sent, "method": method, "params": params}))
        while (reply := json.loads(self._socket.recv(REPLY_SECONDS))).get("id") != self._sent:
            if reply.get("params", {}).get("type") == "javascript":
                self.errors.append(reply["params"]["text"])
        assert "error" not in reply, reply
        return reply["result"]

    def resize(self, width, height):
        size = {"width": width, "height": height}
        self._call("browsingContext.setViewport", context=self._top, viewport=size)

    def open(self, address):
        self.leave_frame()
        self._call("browsingContext.navigate", context=self._top, url=address, wait="complete")

    def reload(self):
        self.leave_frame()
        self._call("browsingContext.reload", context=self._top, wait="complete")

    def leave_frame(self):
        self._context = self._top
        self.is_in_frame = False

    def _act(self, context, **source):
        self._call("input.performActions", context=context, actions=[source])

    def click_at(self, x, y, times):
        move = {"type": "pointerMove", "x": round(x), "y": round(y)}
        click = [{"type": kind, "button": 0} for kind in ("pointerDown", "pointerUp")]
        self._act(self._top, type="pointer", id="mouse", actions=[move, *click * times])
        self._call("input.releaseActions", context=self._top)  # The next click is no double one.

    def press(self, key):
        self.type(KEYS.get(key, key))

    def type(self, text):
        actions = [{"type": kind, "value": key} for key in text for kind in ("keyDown", "keyUp")]
        self._act(self._context, type="key", id="keys", actions=actions)

    def enter_frame(self):
        (tree,) = self._call("browsingContext.getTree", root=self._top)["contexts"]
        self._context = tree["children"][0]["context"]
        self.is_in_frame = True

    def ask_top(self, expression):
        return self.ask(expression, self._top)

    def ask(self, expression, context=None):
        result = self._call(
            "script.evaluate",
            expression=f"Promise.resolve({expression}).then(JSON.stringify)",
            target={"context": context or self._context},
            awaitPromise=True,
        )
        assert result["type"] == "success", result
        return json.loads(result["result"].get("value", "null"))

    def picture(self):
        taken = self._call("browsingContext.captureScreenshot", context=self._top)
        return base64.b64decode(taken["data"])
