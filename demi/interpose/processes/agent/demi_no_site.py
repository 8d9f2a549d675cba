"""Start the agents under `python -S`; `loading.without_site` has Python import this module."""

import os
import sys


class Unused(Warning):
    """The category of the warning filter that names this module."""


if __name__ == "demi_no_site" and sys.flags.no_site:
    for word in os.environ.get("DEMI_AGENTS", "").split():
        module, function = word.split(":")
        getattr(__import__(module), function)()
