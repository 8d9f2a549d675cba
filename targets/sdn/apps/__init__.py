"""Example controller applications for os-ken, one per file. None of them depends on demi.

The option `--variant` switches on a bug. Without it, each application satisfies the invariants.
"""
