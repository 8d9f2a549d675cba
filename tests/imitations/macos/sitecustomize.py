"""Remove the names that CPython has on Linux and not on macOS."""

import _socket
import os
import platform
import posix
import select
import time

for modules, names in (
    ((_socket,), "SOCK_NONBLOCK SOCK_CLOEXEC MSG_MORE SO_DOMAIN SO_PROTOCOL SO_PEERCRED"),
    ((_socket,), "TCP_KEEPIDLE TCP_CORK TCP_QUICKACK TCP_USER_TIMEOUT"),
    ((os, posix), "O_PATH O_TMPFILE O_DIRECT sched_getaffinity sched_setaffinity fdatasync pipe2"),
    ((os, posix), "getrandom memfd_create eventfd pidfd_open posix_fallocate"),
    ((os, posix), "listxattr getxattr setxattr removexattr unshare setns"),
    ((select,), " ".join(name for name in dir(select) if name.lower().startswith("epoll"))),
    ((select,), "POLLRDHUP"),
    ((time,), "CLOCK_BOOTTIME CLOCK_TAI"),
):
    for module in modules:
        for name in names.split():
            if hasattr(module, name):
                delattr(module, name)
os.__all__[:] = [name for name in os.__all__ if hasattr(os, name)]
os.process_cpu_count = os.cpu_count
platform.machine = lambda: "arm64"
_real_uname = os.uname()
os.uname = lambda: os.uname_result((*_real_uname[:4], "arm64"))  # Linux would say aarch64.
