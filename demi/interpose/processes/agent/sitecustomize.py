"""Start the agents that `with_agent` has named. This must work from Python 3.8 on."""

import os
import sys


def _start_agents() -> None:
    """Import the module of this name that the program would have had without demi, and start the agents."""
    agents = [word.split(":") for word in os.environ.get("DEMI_AGENTS", "").split()]
    starts = [getattr(__import__(module), function) for module, function in agents]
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


if __name__ == "sitecustomize":
    _start_agents()
