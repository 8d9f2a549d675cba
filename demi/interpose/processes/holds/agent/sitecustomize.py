"""Start the agent in every Python process of a test."""

import os
import sys


def _import_next_sitecustomize() -> None:
    """Import the module of this name that the program would have had without demi."""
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
        sys.path.insert(index, folder)


if __name__ == "sitecustomize":
    import demi_holds

    _import_next_sitecustomize()
    if sys.version_info >= (3, 11):  # noqa: UP036 - a test may start any Python
        demi_holds.install()
