"""The mark of a test that replays a stored trace of Python servers strictly."""

import os
import sys

import pytest

on_recorded_python = pytest.mark.skipif(
    sys.version_info[:3] != (3, 11, 7) or not hasattr(os, "getrandom"),
    reason="another Python makes other system calls, and so gets other random numbers",
)
