"""Make each function of demi set its module's byte in a file that a test shares with its child processes.

The file is mapped into memory, so a probe costs one store and no system call, and a process that is killed
or confined loses nothing. A tracing function would be slower, and demi's debuggers replace it.

Python runs this file at its start while `executed.py` records, so it imports little until demi is imported.
"""

import builtins
import marshal
import os
import sys
from _frozen_importlib_external import SourceFileLoader, cache_from_source

VARIABLE = "TEST_PROBES_FILE"
SIZE = 2**20
"""Modules get their byte by a hash. If two share one, a change of either selects the tests of both."""
MARKS = "__executed__"
PROBE = f"try: {MARKS}[%d] = 1\nexcept NameError: pass"
"""Audit hooks and finalizers still run after Python has reset its built-in names."""


def find_slot(path):
    """Return the index of a module's byte, given its path from the root of the checkout."""
    return int.from_bytes(path.encode()) % (SIZE - 3)  # a prime


def compile_with_probes(source, file, slot):
    import ast

    tree = ast.parse(source, file)
    for node in ast.walk(tree):
        if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef):
            index = 0 if ast.get_docstring(node) is None else 1
            (probe,) = ast.parse(PROBE % slot).body
            # It shares the line of the first statement, so a debugger sees no further line.
            line = node.body[min(index, len(node.body) - 1)].lineno
            for part in ast.walk(probe):
                if hasattr(part, "lineno"):
                    part.lineno = part.end_lineno = line
            node.body.insert(index, probe)
    return compile(tree, file, "exec", dont_inherit=True)


def load_code(loader, root, may_write=False):
    """Return the code of a module with its probes. It is cached beside the ordinary bytecode."""
    file = loader.path
    slot = find_slot(file.removeprefix(f"{root}/").replace("demi/targets/", "targets/"))
    stamp = repr((file, PROBE % slot, loader.path_stats(file))).encode()
    cache = cache_from_source(file, optimization="probes")
    try:
        if (cached := loader.get_data(cache)).startswith(stamp):
            return marshal.loads(cached[len(stamp) :])
    except OSError:
        pass
    code = compile_with_probes(loader.get_data(file), file, slot)
    if may_write:
        loader.set_data(cache, stamp + marshal.dumps(code))
    return code


def map_marks(path):
    import mmap

    with open(path, "r+b") as file:
        setattr(builtins, MARKS, mmap.mmap(file.fileno(), SIZE))


def install(root, path):
    """Add probes to the modules that this process will import from the checkout at `root`."""
    get_plain_code = SourceFileLoader.get_code

    def get_code(loader, name):
        # demi has loaders of its own for programs under test, whose code must stay as it is.
        is_ours = type(loader) is SourceFileLoader and loader.path.startswith(f"{root}/demi/")
        if not is_ours or name.partition(".")[0] != "demi" or sys.flags.optimize:
            return get_plain_code(loader, name)
        if not hasattr(builtins, MARKS):
            try:
                map_marks(path)
            except OSError, ValueError:  # This process was started inside a confined run.
                setattr(builtins, MARKS, bytearray(SIZE))
        return load_code(loader, root)

    SourceFileLoader.get_code = get_code


if __name__ == "__start__":
    install(*os.environ[VARIABLE].split("\n"))
