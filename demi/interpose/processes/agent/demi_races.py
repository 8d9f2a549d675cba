"""Make pytest and Django's runner race their requests, whatever has started them below `demi races`.

The folder in `REPORTS` gets a file for each runner, which says how it was started. Without `REQUEST`, the
runners only announce themselves in this way. This must work from Python 3.8 on.
"""

from __future__ import annotations

import os
import sys

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import Any
if not __package__:  # As an agent, this finds its neighbours only while the interpreter starts.
    import demi_runners

REPORTS, REQUEST = "DEMI_RACES_RUNNERS", "DEMI_RACES_REQUEST"
_FRAMEWORKS = "django", "flask", "starlette", "falcon", "webtest"
"""An application of these is raced inside the process of its tests."""


def install() -> None:
    """Wait for a runner in this process."""

    def begin(runner: str) -> list[str] | None:
        """Announce the runner, and return demi's options if it is to race."""
        import atexit
        import json

        demi_runners.stop_watching()
        request = json.loads(os.environ.pop(REQUEST, "null"))
        folder = os.environ.pop(REPORTS, "")
        announcement = {
            "runner": runner,
            "words": [sys.executable, *getattr(sys, "orig_argv", ["", *sys.argv])[1:]],
            "folder": os.getcwd(),
            "variables": dict(os.environ),
            "has_demi": request is None or _find_demi(request),
        }
        if folder:
            atexit.register(_announce, folder, announcement, os.getpid())
        return request["options"] if request and announcement["has_demi"] else None

    def pytest_options() -> list[str]:
        options = begin("pytest")
        return [] if options is None else ["-p", _plugin_name(), "--demi-races", *options]

    def hook_django(module: Any) -> None:
        run_plainly = module.DiscoverRunner.run_tests

        def run_tests(runner: Any, *arguments: Any, **keywords: Any) -> Any:
            module.DiscoverRunner.run_tests = run_plainly
            options = begin("Django's runner")
            if options is None:
                return run_plainly(runner, *arguments, **keywords)
            from importlib import import_module

            # This is the project's process, in which demi is a plug-in like any other.
            run_raced = import_module("demi.django_runner").run_raced
            return run_raced(runner, options, lambda: run_plainly(runner, *arguments, **keywords))

        module.DiscoverRunner.run_tests = run_tests

    demi_runners.watch(
        {
            "_pytest.config": lambda config: demi_runners.before_pytest(config, pytest_options),
            "django.test.runner": hook_django,
        }
    )


def _plugin_name() -> str:
    """Return the name by which pytest loads demi's plug-in, and does so only once."""
    from importlib import metadata

    try:
        metadata.distribution("demi-debugger")
    except metadata.PackageNotFoundError:
        return "demi.pytest_plugin"
    return "demi"


def _find_demi(request: dict[str, Any]) -> bool:
    """Return whether demi can be imported. An environment without it, such as tox's, borrows it."""
    from importlib.util import find_spec

    spec = find_spec("demi")
    if spec is not None and spec.origin is not None:
        return True
    if request["python"] != sys.implementation.cache_tag:
        return False
    sys.path.extend(request["path"])
    return True


def _announce(folder: str, announcement: dict[str, Any], owner: int) -> None:
    """Write what a runner is, at its end, when it has imported the application."""
    import json

    if os.getpid() != owner:
        return
    announcement["has_application"] = any(name in sys.modules for name in _FRAMEWORKS)
    path = os.path.join(folder, f"{len(os.listdir(folder)):06}-{owner}.runner")
    with open(path, "w", encoding="utf-8") as file:
        json.dump(announcement, file)
