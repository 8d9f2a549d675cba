"""A headless Chromium for one page, driven over its DevTools protocol: real clicks, real style.

A page opened from a file and a protocol over one socket need no driver program.  What
the page asks the network for is recorded, so a test can say that it asks for nothing.
"""

from __future__ import annotations

import base64
import json
import shutil
import subprocess
import sys
import tempfile
import time
from contextlib import ExitStack, suppress
from pathlib import Path
from types import TracebackType
from typing import Any

from websockets.sync.client import connect

CHROMIUM = next(filter(None, map(shutil.which, ("chromium", "chromium-browser", "chrome"))), None)
AXE = (
    Path(sys.prefix) / "axe" / "node_modules" / "axe-core" / "axe.min.js"
)  # `make browser` installs it
FLAGS = (
    "--headless",
    "--no-sandbox",
    "--disable-gpu",
    "--no-first-run",
    "--disable-extensions",
    "--disable-background-networking",
    "--disable-component-update",
    "--disable-sync",
    "--disable-dev-shm-usage",
    "--no-proxy-server",
    "--disable-features=IsolateSandboxedIframes",  # so that `enter_frame` reaches the run
    "--window-size=1400,1000",
    "--remote-debugging-port=0",
)
COMPARE = """async urls => {
  const seen = await Promise.all(urls.map(async url => {
    const image = new Image();
    image.src = url;
    await image.decode();
    const canvas = Object.assign(document.createElement("canvas"), {width: 140, height: 90});
    const pen = canvas.getContext("2d");
    pen.imageSmoothingQuality = "high";
    pen.drawImage(image, 0, 0, 140, 90);
    return pen.getImageData(0, 0, 140, 90).data;
  }));
  return seen[0].reduce((sum, value, at) => sum + Math.abs(value - seen[1][at]), 0) / seen[0].length;
}"""
REPLY_SECONDS = 30.0  # a busy machine takes some; a hang is a failure with a name


class Page:
    """One file or address opened in a browser of its own.

    requested: URLs the page asked for, itself included.  errors: what its scripts threw.
    """

    def __init__(self, place: Path | str) -> None:
        assert CHROMIUM is not None
        self.requested: list[str] = []
        self.errors: list[str] = []
        self._loaded = False
        self._sent = 0
        self._frame: dict[str, int] = {}
        self._profile = tempfile.TemporaryDirectory(ignore_cleanup_errors=True)
        self._browser = subprocess.Popen(
            [CHROMIUM, *FLAGS, f"--user-data-dir={self._profile.name}", "about:blank"],
            stdout=subprocess.DEVNULL,
            stderr=subprocess.PIPE,
            text=True,
        )
        self._open = ExitStack()
        there = connect(self._listening(), max_size=None, proxy=None)
        self._socket = self._open.enter_context(there)
        self._session = ""
        target = self._call("Target.createTarget", url="about:blank")["targetId"]
        attached = self._call("Target.attachToTarget", targetId=target, flatten=True)
        self._session = attached["sessionId"]
        for domain in ("Page", "Runtime", "Network", "Performance"):
            self._call(f"{domain}.enable")
        self.open(place if isinstance(place, str) else place.resolve().as_uri())

    def _listening(self) -> str:
        assert self._browser.stderr is not None
        for line in self._browser.stderr:
            if line.startswith("DevTools listening on "):
                return line.split()[-1]
        raise AssertionError("the browser ended without listening")

    def __enter__(self) -> Page:
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        tb: TracebackType | None,
    ) -> None:
        self._open.close()
        self._browser.terminate()
        self._browser.wait(REPLY_SECONDS)
        assert self._browser.stderr is not None
        self._browser.stderr.close()
        self._profile.cleanup()

    def _call(self, method: str, **params: Any) -> dict[str, Any]:
        self._sent += 1
        message: dict[str, Any] = {"id": self._sent, "method": method, "params": params}
        if self._session:
            message["sessionId"] = self._session
        self._socket.send(json.dumps(message))
        while True:
            reply = self._receive()
            if reply.get("id") == self._sent:
                assert "error" not in reply, reply["error"]
                result: dict[str, Any] = reply["result"]
                return result

    def _receive(self) -> dict[str, Any]:
        message: dict[str, Any] = json.loads(self._socket.recv(REPLY_SECONDS))
        event = message.get("method")
        if event == "Network.requestWillBeSent":
            self.requested.append(message["params"]["request"]["url"])
        elif event == "Runtime.exceptionThrown":
            self.errors.append(str(message["params"]["exceptionDetails"]))
        elif event == "Page.loadEventFired":
            self._loaded = True
        return message

    def open(self, address: str) -> None:
        """Go there, and wait until it is loaded."""
        self._loaded = False
        self._frame = {}
        self._call("Page.navigate", url=address)
        self.loaded()

    def resize(self, width: int, height: int) -> None:
        size = {"width": width, "height": height, "deviceScaleFactor": 1, "mobile": False}
        self._call("Emulation.setDeviceMetricsOverride", **size)

    def enter_frame(self) -> None:
        """From now on, `ask` reads the document of the page's frame."""
        (child,) = self._call("Page.getFrameTree")["frameTree"]["childFrames"]
        world = self._call("Page.createIsolatedWorld", frameId=child["frame"]["id"])
        self._frame = {"contextId": world["executionContextId"]}

    def loaded(self) -> None:
        """Wait for the next page, such as after a click on a link."""
        while not self._loaded:
            self._receive()

    def until(self, expression: str) -> Any:
        """Wait until an expression is true on the page; its value."""
        found, late = None, time.monotonic() + REPLY_SECONDS
        while not found:
            assert time.monotonic() < late, f"never true: {expression}"
            with suppress(AssertionError):  # the page is just being left
                found = self.ask(expression)
        return found

    def cpu_seconds(self) -> float:
        """What the process of the page has used so far."""
        told = self._call("Performance.getMetrics")["metrics"]
        return next(float(one["value"]) for one in told if one["name"] == "ProcessTime")

    def picture(self) -> bytes:
        """What is seen, as PNG."""
        return base64.b64decode(self._call("Page.captureScreenshot", format="png")["data"])

    def downloads(self, folder: Path) -> None:
        """Files that the page saves go there."""
        self._call("Page.setDownloadBehavior", behavior="allow", downloadPath=str(folder))

    def downloaded(self, file: Path) -> bytes:
        """Wait for a file that the page saves; what it contains."""
        late = time.monotonic() + REPLY_SECONDS
        while not file.exists():  # a browser writes it under another name first
            assert time.monotonic() < late, f"never saved: {file.name}"
            self.ask("new Promise(requestAnimationFrame)")
        return file.read_bytes()

    def difference(self, one: bytes, other: bytes) -> float:
        """How much two pictures differ, from 0 to 255: the mean over their areas, not their letters."""
        urls = [f"data:image/png;base64,{base64.b64encode(data).decode()}" for data in (one, other)]
        return float(self.ask(f"({COMPARE})({json.dumps(urls)})"))

    def ask(self, expression: str) -> Any:
        """The value of a JavaScript expression on the page, or what its promise gives."""
        result = self._call(
            "Runtime.evaluate",
            expression=expression,
            returnByValue=True,
            awaitPromise=True,
            **self._frame,
        )
        assert "exceptionDetails" not in result, result["exceptionDetails"]
        return result["result"].get("value")

    def faults(self) -> list[str]:
        """What axe-core finds wrong for people who use a keyboard or a screen reader, if it is serious."""
        self.ask(AXE.read_text("utf-8") + "; 0")
        found = self.ask("axe.run().then(done => done.violations)")
        serious = [one for one in found if one["impact"] in ("serious", "critical")]
        return [f"{one['id']}: {one['nodes'][0]['html']}" for one in serious]

    def click(self, selector: str) -> None:
        """Press and release the mouse in the middle of an element, wherever it was scrolled."""
        one = f"document.querySelector({json.dumps(selector)})"
        self.ask(f"{one}.scrollIntoView({{block: 'center', inline: 'center'}})")
        # Chromium finds what is under the mouse in the picture that it showed last.
        self.ask(
            "new Promise(done => requestAnimationFrame(() => requestAnimationFrame(() => done(1))))"
        )
        box = self.ask(
            f"(b => [b.x + b.width / 2, b.y + b.height / 2])({one}.getBoundingClientRect())"
        )
        for kind in ("mousePressed", "mouseReleased"):
            self._call(
                "Input.dispatchMouseEvent",
                type=kind,
                x=box[0],
                y=box[1],
                button="left",
                clickCount=1,
            )

    def press(self, key: str) -> None:
        """One key."""
        more = {"text": "\r", "windowsVirtualKeyCode": 13} if key == "Enter" else {}
        more = {"windowsVirtualKeyCode": 40} if key == "ArrowDown" else more
        for kind in ("keyDown", "keyUp"):
            self._call("Input.dispatchKeyEvent", type=kind, key=key, **more)

    def type(self, text: str) -> None:
        """Into the field that has the focus."""
        self._call("Input.insertText", text=text)
