"""Evaluate an expression by the rules of C, Go or Rust.

gdb parses Go with C's precedence, computes in other widths than the compilers, and ignores where a variable
is declared. So it only reads variables, fields and memory here, and demi applies the operators.

These modules run in gdb's own Python, which may be 3.8, and import nothing else of demi.
"""
