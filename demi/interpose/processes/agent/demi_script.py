"""Stands for `python SCRIPT`: waits after the script's first imports, so that runs need not repeat them."""

from __future__ import annotations
import __future__

import ast
import builtins
import os
import sys
from types import ModuleType

import demi_holds


def _is_preamble(statement: ast.stmt) -> bool:
    is_text = isinstance(statement, ast.Expr) and isinstance(statement.value, ast.Constant)
    return is_text or isinstance(statement, ast.Import | ast.ImportFrom)


def _run_script() -> None:
    del sys.argv[0]
    name, path = sys.argv[0], os.path.abspath(sys.argv[0])
    sys.path[0] = os.path.dirname(os.path.realpath(path))
    with open(path, "rb") as file:
        body = ast.parse(file.read(), path).body
    split = next((index for index, one in enumerate(body) if not _is_preamble(one)), len(body))
    imports = compile(ast.Module(body[:split], []), path, "exec", dont_inherit=True)
    flags = imports.co_flags & __future__.annotations.compiler_flag
    rest = compile(ast.Module(body[split:], []), path, "exec", flags, dont_inherit=True)
    sys.modules["demi_script"] = sys.modules["__main__"]
    main = sys.modules["__main__"] = ModuleType("__main__")
    vars(main).update(__file__=path, __builtins__=builtins)
    exec(imports, vars(main))
    demi_holds.wait_for_test([demi_holds.native_test or name])
    try:
        exec(rest, vars(main))
    except Exception as error:
        demi_holds.report("failed", error)


if __name__ == "__main__":
    _run_script()
