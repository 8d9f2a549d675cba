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

MIDDLE = """(element => {
  const box = element.getClientRects()[0];
  if (!box || !element.checkVisibility()) return null;
  const x = box.left + Math.min(box.width / 2, 12), y = box.top + Math.min(box.height / 2, 12);
  const hit = document.elementFromPoint(x, y);
  return hit && (element.contains(hit) || hit.contains(element) && element.closest("svg")) ? [x, y] : null;
})"""
"""A point near the start of an element, unless that is covered, cut off or outside the window."""
WITH_TEXT = """(text => {
  const has = element => element.textContent.replace(/\\s+/g, " ").includes(text);
  return [...document.body.querySelectorAll("*:not(script, noscript, title, option)")].filter(
    element => has(element) && ![...element.children].some(has));
})"""
FRAME_CORNER = """(box => [box.left, box.top + 1, innerHeight])(
  document.querySelector("iframe").getBoundingClientRect())"""
DRAWN = "new Promise(done => requestAnimationFrame(() => requestAnimationFrame(() => done(1))))"


class Tab:
    """What a reader does and sees, in whichever browser provides `ask`, `ask_top` and `click_at`."""

    is_in_frame = False

    def until(self, expression: str) -> Any:
        """Wait until an expression is true on the page; its value."""
        found, late = None, time.monotonic() + REPLY_SECONDS
        while not found:
            assert time.monotonic() < late, f"never true: {expression}"
            with suppress(AssertionError):  # the page is just being left
                found = self.ask(expression)
        return found

    def _locate(self, elements: str) -> list[list[float]]:
        """Return where in the window those of some elements are that are on the screen."""
        self.ask(DRAWN)
        points = self.ask(f"{elements}.map({MIDDLE}).filter(Boolean)")
        if not self.is_in_frame:
            return points
        left, top, height = self.ask_top(FRAME_CORNER)
        return [[x + left, y + top] for x, y in points if 0 <= y + top < height]

    def shows(self, selector: str) -> bool:
        """Whether such an element is on the screen, without scrolling."""
        return bool(self._locate(f"[...document.querySelectorAll({json.dumps(selector)})]"))

    def sees(self, text: str) -> bool:
        """Whether a text is on the screen, without scrolling."""
        return bool(self._locate(f"{WITH_TEXT}({json.dumps(text)})"))

    def finds(self, text: str) -> bool:
        """Whether scrolling brings a text onto the screen."""
        first = f"{WITH_TEXT}({json.dumps(text)}).find(one => one.checkVisibility())"
        for _ in range(
            3
        ):  # A page that renews itself can move the text between scrolling and looking.
            self.ask(f"{first}?.scrollIntoView({{block: 'center'}})")
            if self.sees(text):
                return True
        return False

    def wait_for(self, text: str) -> None:
        self.until(f"{WITH_TEXT}({json.dumps(text)}).some(one => one.checkVisibility())")

    def click(self, selector: str, times: int = 1) -> None:
        """Press and release the mouse in the middle of an element, wherever it was scrolled."""
        self._click_on(f"document.querySelector({json.dumps(selector)})", times)

    def click_text(self, text: str, times: int = 1) -> None:
        self._click_on(f"{WITH_TEXT}({json.dumps(text)}).find(one => one.checkVisibility())", times)

    def _click_on(self, element: str, times: int) -> None:
        self.ask(f"{element}.scrollIntoView({{block: 'center', inline: 'center'}})")
        self.ask(
            DRAWN
        )  # Chromium finds what is under the mouse in the picture that it showed last.
        x, y = self.ask(
            f"(b => [b.x + b.width / 2, b.y + b.height / 2])({element}.getClientRects()[0])"
        )
        left, top, _ = self.ask_top(FRAME_CORNER) if self.is_in_frame else (0, 0, 0)
        self.click_at(x + left, y + top, times)

    def fill(self, selector: str, text: str) -> None:
        """Replace the content of a field by typing."""
        self.click(selector)
        self.ask(f"document.querySelector({json.dumps(selector)}).select()")
        self.type(text)

    def value(self, selector: str) -> Any:
        return self.ask(f"document.querySelector({json.dumps(selector)}).value")

    def back(self) -> None:
        self.leave_frame()
        self.ask("history.back()")


class Page(Tab):
    """One file or address opened in a browser of its own.

    requested: URLs the page asked for, itself included.  errors: what its scripts threw.
    """

    def __init__(self, place: Path | str) -> None:
        assert CHROMIUM is not None
        self.requested: list[str] = []
        self.errors: list[str] = []
        self._loaded: set[str] = set()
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
        self._call("Page.setLifecycleEventsEnabled", enabled=True)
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
        elif event == "Page.lifecycleEvent" and message["params"]["name"] == "load":
            self._loaded.add(message["params"]["loaderId"])
        return message

    def open(self, address: str) -> None:
        """Go there, and wait until it is loaded."""
        self.leave_frame()
        loader = self._call("Page.navigate", url=address).get("loaderId")
        while loader and loader not in self._loaded:  # There is none if only the fragment differs.
            self._receive()

    def reload(self) -> None:
        self.leave_frame()
        self.ask("window.isOld = true")
        self._call("Page.reload")
        self.until("!window.isOld && document.readyState === 'complete'")

    def resize(self, width: int, height: int) -> None:
        size = {"width": width, "height": height, "deviceScaleFactor": 1, "mobile": False}
        self._call("Emulation.setDeviceMetricsOverride", **size)

    def enter_frame(self) -> None:
        """From now on, `ask` reads the document of the page's frame."""
        (child,) = self._call("Page.getFrameTree")["frameTree"]["childFrames"]
        world = self._call("Page.createIsolatedWorld", frameId=child["frame"]["id"])
        self._frame = {"contextId": world["executionContextId"]}
        self.is_in_frame = True

    def leave_frame(self) -> None:
        self._frame = {}
        self.is_in_frame = False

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
        return self._evaluate(expression, **self._frame)

    def ask_top(self, expression: str) -> Any:
        return self._evaluate(expression)

    def _evaluate(self, expression: str, **context: int) -> Any:
        result = self._call(
            "Runtime.evaluate",
            expression=expression,
            returnByValue=True,
            awaitPromise=True,
            **context,
        )
        assert "exceptionDetails" not in result, result["exceptionDetails"]
        return result["result"].get("value")

    def faults(self) -> list[str]:
        """What axe-core finds wrong for people who use a keyboard or a screen reader, if it is serious."""
        self.ask(AXE.read_text("utf-8") + "; 0")
        found = self.ask("axe.run().then(done => done.violations)")
        serious = [one for one in found if one["impact"] in ("serious", "critical")]
        return [f"{one['id']}: {one['nodes'][0]['html']}" for one in serious]

    def click_at(self, x: float, y: float, times: int) -> None:
        for count in range(1, times + 1):
            for kind in ("mousePressed", "mouseReleased"):
                self._call(
                    "Input.dispatchMouseEvent", type=kind, x=x, y=y, button="left", clickCount=count
                )

    def press(self, key: str) -> None:
        """One key."""
        more = {"text": "\r", "windowsVirtualKeyCode": 13} if key == "Enter" else {}
        if code := {"ArrowDown": 40, "Tab": 9}.get(key):
            more = {"windowsVirtualKeyCode": code}
        for kind in ("keyDown", "keyUp"):
            self._call("Input.dispatchKeyEvent", type=kind, key=key, **more)

    def type(self, text: str) -> None:
        """Into the field that has the focus."""
        self._call("Input.insertText", text=text)
