"""The parts of `ProcessLifecycle`, each of which builds on the one before: `state`, `disks`, `commands`
and `exits`.
"""
