"""Tell how much memory this process may use."""

from __future__ import annotations

import resource

_ULIMIT_SHARE = 0.7
"""The rest is for saving the search, and for a table that doubles its size."""


def is_memory_short() -> bool:
    """Return whether this process has half of the machine's memory, or most of what `ulimit` allows."""
    import psutil

    used = psutil.Process().memory_info()
    sizes = {resource.RLIMIT_AS: used.vms, resource.RLIMIT_DATA: getattr(used, "data", used.rss)}
    for kind, size in sizes.items():
        most = resource.getrlimit(kind)[0]
        if most != resource.RLIM_INFINITY and size > _ULIMIT_SHARE * most:
            return True
    return bool(used.rss > psutil.virtual_memory().total // 2)
