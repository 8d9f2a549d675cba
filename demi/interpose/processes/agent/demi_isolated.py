"""Let `python -I` and `python -E`, which ignore `PYTHONPATH`, start the agents.

Such an interpreter is started without that flag, and without the variables that it would have ignored. Its
agent puts them back for its children. This must work from Python 3.8 on.
"""

from __future__ import annotations

import os

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

_HIDDEN = "DEMI_HIDDEN_"


def admit_agents(
    command: Sequence[str], environment: Mapping[str, str]
) -> tuple[list[str], dict[str, str]] | None:
    """Rewrite a Python command without `-I` and `-E`, so that demi's agents load; None if they do anyway."""
    if not (command and os.path.basename(command[0]).startswith("python")):
        return None
    words, flags, index = [*command], "", 1
    while index < len(words) and words[index][:1] == "-" and words[index][1:2].isalpha():
        word = words[index]
        end = next((n for n, letter in enumerate(word) if letter in "cmWX"), len(word))
        flags += word[:end]
        words[index] = word[:end].replace("I", "s").replace("E", "") + word[end:]
        if words[index] == "-":
            del words[index]
            continue
        if word[end : end + 1] in ("c", "m"):
            break
        index += 2 if word[end:] in ("W", "X") else 1
    if not {"I", "E"} & {*flags} or "S" in flags:
        return None
    variables = {
        _HIDDEN * name.startswith("PYTHON") + name: value for name, value in environment.items()
    }
    variables["PYTHONPATH"] = os.path.dirname(__file__)
    return words, {**variables, **({"PYTHONSAFEPATH": "1"} if "I" in flags else {})}


def restore_variables() -> None:
    """In an interpreter that `admit_agents` has prepared, put back the variables that it was given."""
    hidden = [name for name in os.environ if name.startswith(_HIDDEN)]
    if hidden:
        os.environ.pop("PYTHONSAFEPATH", None)
    for name in hidden:
        os.environ[name[len(_HIDDEN) :]] = os.environ.pop(name)
