"""Start the agents that `with_agent` has named. This must work from Python 3.8 on."""

import os
import sys


def _import_debugger(is_only_agent: bool) -> None:
    """Import the debugger's agent so that the run does not notice; see `debugger/python_agents.py`."""
    os.setpgid(-1, 0)
    known = {*sys.modules, "demi_pdb"}
    __import__("demi_pdb")
    for name in set(sys.modules) - known:  # The program must still take the time to import them.
        del sys.modules[name]
    if is_only_agent:
        # Imports read the clock, and the recorded run has not imported this file. Doing it again shows
        # how much time that has taken.
        os.setpgid(-1, 1)
        __import__(sys.modules.pop(__name__).__name__)
    os.setpgid(-1, 2)


def _start_agents() -> None:
    """Import the module of this name that the program would have had without demi, and start the agents."""
    agents = [word.split(":") for word in os.environ.get("DEMI_AGENTS", "").split()]
    if ["demi_pdb", "install"] in agents:
        _import_debugger(len(agents) == 1)
    starts = [getattr(sys.modules.get(name) or __import__(name), start) for name, start in agents]
    folder = os.path.dirname(__file__)
    index = sys.path.index(folder)
    del sys.path[index]
    this = sys.modules.pop(__name__)
    try:
        __import__(__name__)
    except ModuleNotFoundError as error:
        sys.modules[__name__] = this
        if error.name != __name__:
            raise
    finally:
        if ["demi_holds", "install"] in agents:  # pytest finds its plug-in there.
            sys.path.insert(index, folder)
    for start in starts:
        start()


if __name__ == "sitecustomize" and "demi_pdb" not in sys.modules:
    _start_agents()
