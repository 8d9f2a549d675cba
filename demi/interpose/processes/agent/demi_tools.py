"""Stands for `go test` or `cargo test` below a wrapper, and tells demi how that was started.

The arguments are the real command line. demi builds and searches its tests itself.
"""

import os
import sys

import demi_holds

if __name__ == "__main__" and demi_holds.native_test is None:
    variables = [f"{name}={value}" for name, value in os.environ.items()]
    demi_holds.request("tool", os.getcwd(), str(len(variables)), *variables, *sys.argv[1:])
