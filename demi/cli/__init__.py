"""The command line: it parses arguments, calls `engine`, and passes the results to `console`."""

from typing import TYPE_CHECKING

if not TYPE_CHECKING:
    from demi.core.moved import forwarder

    __getattr__ = forwarder(__name__)
