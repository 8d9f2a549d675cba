"""Let the test runners below a command announce themselves, whatever has started them.

`demi test` and `demi races` start this in every Python process of a command such as `make test` or `tox`.
It imports nothing until a runner does, and must work from Python 3.8 on.
"""

from __future__ import annotations

import os
import sys

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable, Mapping
    from typing import Any
if not __package__:  # As an agent, this finds its neighbours only while the interpreter starts.
    import demi_isolated

_FOLDER = os.path.dirname(__file__)
_passed_on: dict[str, str] = {}
"""The variables that this process adds to the environments of its children."""


class _AfterImport:
    """A finder that finds nothing itself, but calls a function once a module has been executed."""

    def __init__(self, hooks: dict[str, Callable[[Any], object]]) -> None:
        self._hooks = hooks

    def find_spec(self, name: str, path: Any = None, target: Any = None) -> Any:
        if name not in self._hooks:
            return None
        finders = [finder for finder in sys.meta_path if finder is not self]
        specs = (finder.find_spec(name, path, target) for finder in finders)
        spec: Any = next(filter(None, specs), None)
        if spec is None:
            return None
        execute = spec.loader.exec_module

        def exec_module(module: Any) -> None:
            execute(module)
            if hook := self._hooks.pop(name, None):
                hook(module)

        spec.loader.exec_module = exec_module
        return spec


def watch(hooks: Mapping[str, Callable[[Any], object]]) -> None:
    """Call each function with its module once that is imported, here and in the processes below."""
    demi_isolated.restore_variables()
    _passed_on.update(item for item in os.environ.items() if item[0].startswith("DEMI_"))
    waiting = {**hooks, "subprocess": _pass_variables_on}
    for name in [name for name in waiting if name in sys.modules]:
        waiting.pop(name)(sys.modules[name])
    sys.meta_path.insert(0, _AfterImport(waiting))


def _pass_variables_on(subprocess: Any) -> None:
    """Keep the agents in the environments that a tool such as tox makes anew for its commands."""
    start = subprocess.Popen.__init__

    def with_agents(self: Any, *arguments: Any, **options: Any) -> None:
        given = options.get("env")
        if given is not None and _passed_on:
            folders = [_FOLDER, *given.get("PYTHONPATH", "").split(os.pathsep)]
            path = os.pathsep.join(dict.fromkeys(filter(None, folders)))
            options["env"] = {**given, **_passed_on, "PYTHONPATH": path}
        if _passed_on and arguments and isinstance(arguments[0], (list, tuple)):
            words = [*map(os.fsdecode, arguments[0])]
            if admitted := demi_isolated.admit_agents(words, options.get("env") or os.environ):
                arguments, options["env"] = (admitted[0], *arguments[1:]), admitted[1]
        start(self, *arguments, **options)

    subprocess.Popen.__init__ = with_agents


def stop_watching() -> None:
    """Make the processes that a runner's tests start part of those tests, even if they are runners too."""
    _passed_on.clear()
    agents = os.environ.get("DEMI_AGENTS", "").split()
    kept = [agent for agent in agents if agent.startswith(("demi_holds:", "demi_pdb:"))]
    os.environ["DEMI_AGENTS"] = " ".join(kept)


def before_pytest(config: Any, prepare: Callable[[], list[str]]) -> None:
    """Put what `prepare` returns before the arguments of this process's first pytest session."""
    parse = config.Config.parse

    def parse_with_more(self: Any, arguments: list[str], *rest: Any, **options: Any) -> None:
        config.Config.parse = parse
        parse(self, [*prepare(), *arguments], *rest, **options)

    config.Config.parse = parse_with_more


def for_tests() -> None:
    """Make pytest and unittest list their tests to `demi test`, and run the one that it chooses."""

    def name_plugin() -> list[str]:
        stop_watching()
        return ["-p", "demi_pytest"]

    def hook_unittest(runner: Any) -> None:
        run_all = runner.TextTestRunner.run

        def run(self: Any, suite: Any) -> Any:
            runner.TextTestRunner.run = run_all
            if "demi_pytest" in sys.modules:
                return run_all(self, suite)
            stop_watching()
            import demi_unittest

            demi_unittest.run_chosen(suite)
            runner.TextTestRunner.run = run
            result = runner.TextTestResult(self.stream, False, 0)
            # From Python 3.12 on, unittest exits with 5 if it has run nothing, which would end a wrapper.
            result.testsRun = suite.countTestCases()
            return result

        runner.TextTestRunner.run = run

    def announce_installer(module: Any) -> None:
        import demi_holds

        if demi_holds.native_test is None:
            demi_holds.request("installer", module.__name__.partition(".")[0])

    watch(
        {
            "tox.run": announce_installer,
            "nox.workflow": announce_installer,
            "_pytest.config": lambda config: before_pytest(config, name_plugin),
            "unittest.runner": hook_unittest,
        }
    )
