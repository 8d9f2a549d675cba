"""Traces for other tools: the registry of formats, and those that programs read, as Graphviz and Perfetto.

Every format is a pure function from a trace to text over one shared list of steps
(`steps.py`), so what a message is called and what it changed reads the same everywhere.  Other packages add
formats by entry points of `GROUP`.

Not here: pages and pictures (`html.py`), spans (`otlp.py`), files and the command line
(`demi/cli/commands/export.py`), the ticket (`demi/report`).
"""

from typing import TYPE_CHECKING

if not TYPE_CHECKING:
    from demi.core.moved import forwarder

    __getattr__ = forwarder(__name__)
