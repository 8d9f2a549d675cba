"""Look at the source of a controller before it runs."""

from __future__ import annotations

import ast
import re
import warnings
from collections.abc import Iterable
from pathlib import Path

from demi.core.errors import TargetError, line_of

_PYTHON_2 = re.compile(
    r"""^\s*(print\s+[^\s(=]|exec\s+["']|except\s+[\w.]+\s*,\s*\w+\s*:|raise\s+\w+\s*,)|: print\s+["']""",
    re.MULTILINE,
)
_PYTHON_2_ERROR = re.compile(
    r"name '(xrange|unicode|unichr|basestring|long|raw_input|execfile|cmp)' is not defined"
    r"|has no attribute '(iteritems|iterkeys|itervalues|has_key|maxint)'"
    r"|No module named '(Queue|cPickle|StringIO|cStringIO|ConfigParser|urllib2|httplib|thread|sets)'"
)


def check_python_3(path: Path, remedy: str = "") -> None:
    """Raise TargetError if a file cannot be parsed, and say so if it is Python 2."""
    try:
        with warnings.catch_warnings():
            warnings.simplefilter("ignore")  # such as invalid escapes in the user's strings
            ast.parse(path.read_bytes())
    except SyntaxError as error:
        where = line_of(str(path), error.lineno or 1)
        if isinstance(error, TabError) or _PYTHON_2.search(path.read_text("utf-8-sig", "replace")):
            raise TargetError(
                f"{path.name} is written for Python 2, and demi runs Python 3: {error.msg}",
                where=where,
                remedy=remedy or f"convert it with 2to3 -w {path}, and indent it with spaces",
            ) from None
        raise TargetError(f"{path.name} is not valid Python: {error.msg}", where=where) from None


def check_python_3_error(text: str, where: str) -> None:
    """Raise TargetError if the text of an exception shows that code which parses is Python 2 all the same."""
    if _PYTHON_2_ERROR.search(text):
        raise TargetError(
            f"the controller is written for Python 2, and demi runs Python 3: {text}",
            where=where,
            remedy="convert its files with 2to3 -w",
        )


def own_sources(paths: Iterable[Path]) -> dict[Path, str]:
    """Return the text of some files, and of the files beside them that they import."""
    texts: dict[Path, str] = {}
    pending = list(paths)
    while pending:
        path = pending.pop()
        if path not in texts and path.is_file():
            texts[path] = path.read_text("utf-8-sig", "replace")
            names = re.findall(r"^\s*(?:from|import)\s+(\w+)", texts[path], re.MULTILINE)
            pending += [path.with_name(f"{name}.py") for name in names]
    return texts


def imports(texts: Iterable[str], pattern: str) -> bool:
    """Return whether one of some source texts has an import statement that begins with a pattern."""
    statement = re.compile(rf"^\s*(?:from|import)\s+(?:{pattern})\b", re.MULTILINE)
    return any(statement.search(text) for text in texts)
