"""Fork a confined child and supervise it.

    if os.fork() == 0:  # a worker
        confine(Policy(writable=[folder], endpoints=[("127.0.0.1", proxy_port)]))
        run_the_application()

A confinement cannot be lifted, and it needs a supervisor that stays outside. So it always begins with a
fork: the child is confined and carries on, while the parent answers its system calls until it ends.
"""

from __future__ import annotations

import contextlib
import fcntl
import os
import pickle
import signal
import socket
import sys
import tempfile
import traceback
import warnings
from collections.abc import Sequence
from dataclasses import replace
from functools import partial
from importlib.machinery import SourceFileLoader
from pathlib import Path
from typing import Any, NoReturn

from demi.confinement import channel, descriptors, landlock, seccomp
from demi.confinement.blocked import BlockedLog
from demi.confinement.decisions import Referee
from demi.confinement.policy import Endpoint, Enforcement, Policy, is_inside
from demi.confinement.scratch import ScratchFolder
from demi.confinement.supervisor import ChildExit, Supervisor
from demi.confinement.syscalls import syscall
from demi.core import atomic_write
from demi.core.errors import EnvironmentFailure, ExitCode
from demi.linux.calls import IS_SUPPORTED
from demi.linux.constants import PR_SET_CHILD_SUBREAPER, PR_SET_NO_NEW_PRIVS, PR_SET_PDEATHSIG

ENDING_SIGNALS = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP, signal.SIGQUIT)
_TERMINALS = ("/dev/tty", "/dev/ptmx")
_HANDOVER_DESCRIPTOR = 900
_enforced: list[Enforcement] = []


def available_enforcement() -> Enforcement:
    """Return what the kernel of this machine can enforce."""
    if not IS_SUPPORTED or not os.path.isdir("/proc/self/fd"):
        return Enforcement(reason="confinement needs Linux on x86-64 or arm64")
    if not seccomp.can_filter():
        return Enforcement(reason="this system does not allow seccomp filters")
    return _enforcement(landlock.abi_version(), seccomp.can_supervise())


def _enforcement(abi: int, supervised: bool) -> Enforcement:
    """Describe what can be enforced with a given Landlock version, with or without a supervisor."""
    signals = abi >= landlock.ABI_SIGNALS or supervised
    reason = ""
    if not abi:
        reason = "this kernel does not offer Landlock (Linux 5.13 or later)"
    elif not signals:
        reason = "this system does not let demi supervise system calls"
    return Enforcement(True, abi > 0, signals, supervised, reason)


def current_enforcement() -> Enforcement:
    """Return what is enforced on this process, also if it has inherited that through `exec`."""
    if _enforced:
        return _enforced[0]
    connections = seccomp.is_installed(seccomp.PROBE_CONNECTIONS)
    files = seccomp.is_installed(seccomp.PROBE_FILES) and landlock.abi_version() > 0
    return Enforcement(connections, files)


def confine(policy: Policy) -> Enforcement:
    """Continue execution in a sandbox that follows `policy`, and return which restrictions the kernel
    enforces. Call this in a worker with one thread.

    The function returns in a new child. The calling process supervises it and then exits with its exit
    code, so that whoever started the worker can wait for it, signal it or kill it as before. Where the
    kernel can enforce nothing, the function simply returns.
    """
    if not available_enforcement().connections:
        return available_enforcement()
    ended = fork_confined(policy)
    if ended is not None:
        exit_like(ended)
    return current_enforcement()


def exit_like(ended: ChildExit) -> NoReturn:
    """End this process as its child ended, without running cleanup that the child has already run."""
    if ended.exit_code < 0:
        with contextlib.suppress(OSError):  # SIGKILL has no handler to reset
            signal.signal(-ended.exit_code, signal.SIG_DFL)
        os.kill(os.getpid(), -ended.exit_code)
    os._exit(ended.exit_code if ended.exit_code >= 0 else 128 - ended.exit_code)


def fork_confined(policy: Policy, forwarded: Sequence[int] = ENDING_SIGNALS) -> ChildExit | None:
    """Fork. Return None in the confined child, and in the parent how the child ended.

    The child's `TMPDIR` is a new folder that is removed afterwards. The child dies with the parent.

    Args:
        policy: What the child may do.
        forwarded: The signals that the parent passes on instead of handling them.

    Raises:
        EnvironmentFailure: If the child cannot be started or confined.
    """
    flush_streams()
    with contextlib.ExitStack() as stack:
        writable = [os.path.realpath(path) for path in policy.writable]
        if policy.restrict_files:
            writable.insert(0, str(stack.enter_context(ScratchFolder())))
        try:
            requests, log = channel.Channel(), BlockedLog()
            stack.callback(requests.close)
            stack.callback(os.close, log.descriptor)
            ours, theirs = (stack.enter_context(end) for end in socket.socketpair())
            ours.setblocking(True)
            parent = os.getpid()
            # A repeating timer is one of demi's watchdogs, which belongs to whoever does the work.
            # A single alarm, such as the timeout of a test, stays with the parent.
            timer = signal.getitimer(signal.ITIMER_REAL)
            if timer[1]:
                signal.setitimer(signal.ITIMER_REAL, 0)
                stack.callback(signal.setitimer, signal.ITIMER_REAL, *timer)
            # A signal must wait until the parent is ready to pass it on.
            mask = signal.pthread_sigmask(signal.SIG_BLOCK, forwarded)
            unblock = partial(signal.pthread_sigmask, signal.SIG_SETMASK, mask)
            stack.callback(unblock)
            with warnings.catch_warnings():
                warnings.simplefilter("ignore", DeprecationWarning)  # about the caller's threads
                pid = os.fork()
        except OSError as error:
            raise EnvironmentFailure.from_os_error("start a confined process", error) from error
        if pid == 0:
            stack.pop_all()
            ours.close()
            _become_child(parent, policy, writable, theirs)
            channel.connect(requests)
            if current_enforcement().supervised:  # Otherwise an outer supervisor may be reporting.
                log.listen()
            if timer[1]:
                signal.setitimer(signal.ITIMER_REAL, *timer)
            unblock()
            return None
        theirs.close()
        answer, received, _, _ = socket.recv_fds(ours, 1, 1)
        for descriptor in received:
            stack.callback(os.close, descriptor)
        if answer != b"+":
            reason = (answer + ours.recv(4096)).decode("utf-8", "replace")
            os.waitpid(pid, 0)
            raise EnvironmentFailure(
                f"demi could not confine the application: {reason or 'its process ended'}",
                remedy="to run it unprotected, pass --allow-escape socket --allow-escape file",
            )
        private = writable if policy.restrict_files else []
        supervisor = Supervisor(
            pid,
            Referee(pid, private, policy.endpoints, policy.route, policy.only_routes),
            requests,
            log,
        )
        return supervisor.run(received[0] if received else -1, ours.fileno(), forwarded, unblock)


def flush_streams() -> None:
    """Write out buffered output, which a fork would print twice and `os._exit` would lose."""
    for stream in (sys.stdout, sys.stderr):
        with contextlib.suppress(OSError, ValueError, AttributeError):
            stream.flush()


def _become_child(parent: int, policy: Policy, writable: list[str], link: socket.socket) -> None:
    """Confine the new child and tell the parent. On failure the child ends: it never runs unconfined."""
    try:
        syscall("prctl", PR_SET_PDEATHSIG, signal.SIGKILL)
        if os.getppid() != parent:
            os._exit(ExitCode.INTERNAL)
        # Daemons stay descendants, and so count as inside.
        syscall("prctl", PR_SET_CHILD_SUBREAPER, 1)
        # The filter exempts this number for good, so it should be one that no program gets to.
        highest = min(_HANDOVER_DESCRIPTOR, os.sysconf("SC_OPEN_MAX") // 2)
        with link:
            link = socket.socket(fileno=fcntl.fcntl(link, fcntl.F_DUPFD_CLOEXEC, highest))
        listener = _restrict(policy, writable, link.fileno())
        socket.send_fds(link, [b"+"], [listener] if listener >= 0 else [])
        if listener >= 0:
            os.close(listener)
        link.setblocking(False)
        signal.set_wakeup_fd(link.detach(), warn_on_full_buffer=False)
    except BaseException as error:
        with contextlib.suppress(OSError):
            link.sendall(traceback.format_exception_only(error)[-1].strip().encode())
        os._exit(ExitCode.INTERNAL)


def _restrict(policy: Policy, writable: list[str], handover: int) -> int:
    """Apply a policy to this process. Return the descriptor for its supervisor, or -1."""
    before = current_enforcement()
    syscall("prctl", PR_SET_NO_NEW_PRIVS, 1)
    abi = landlock.abi_version()
    if policy.restrict_connections:
        descriptors.disconnect_sockets(policy.keep_descriptors)
    if policy.restrict_files:
        descriptors.protect_files(policy.keep_descriptors, writable)
        os.environ["TMPDIR"] = tempfile.tempdir = writable[0]
        atomic_write.delegate_to(channel.call_outside, Path(writable[0]))
        _cache_bytecode_outside()
        if abi:
            _restrict_writes(abi, writable)

    def rules(supervised: bool, connections: bool) -> list[seccomp.Rule]:
        """Return the seccomp rules for the policy, with or without a supervisor and connection limits."""
        found: list[seccomp.Rule] = []
        if connections:
            found += seccomp.connection_rules(supervised=supervised, handover=handover)
        if policy.restrict_files:
            found += seccomp.file_rules(abi, supervised=supervised)
        return found

    listener = -1
    connections = policy.restrict_connections
    if seccomp.can_supervise():
        with contextlib.suppress(OSError):  # A process can have only one supervisor.
            listener = seccomp.install(rules(True, connections), supervised=True)
    if listener < 0:
        # Without a supervisor it is all connections or none. An outer confinement goes on deciding.
        connections = connections and not policy.endpoints and not before.connections
        seccomp.install(rules(False, connections), supervised=False)
    offered = _enforcement(abi, listener >= 0)
    enforced = replace(
        offered,
        connections=connections or before.connections,
        files=(offered.files and policy.restrict_files) or before.files,
        signals=(offered.signals and policy.restrict_files) or before.signals,
    )
    if policy.restrict_connections and not enforced.connections:
        enforced = replace(enforced, reason="this system does not let demi supervise system calls")
    _enforced[:] = [enforced]
    return listener


def _restrict_writes(abi: int, writable: Sequence[str]) -> None:
    """Use Landlock to forbid writes outside the given folders, devices and standard streams."""
    with contextlib.closing(landlock.Ruleset(abi)) as ruleset:
        ruleset.allow([*writable, *landlock.DEVICES, *_TERMINALS])
        for stream in (1, 2):  # programs open their output again as /dev/stdout
            with contextlib.suppress(OSError):  # a pipe needs no rule, and can have none
                ruleset.allow([f"/proc/self/fd/{stream}"])
        if not is_inside(os.getcwd(), landlock.SHARED_MEMORY):
            ruleset.allow_semaphores()
        ruleset.enforce()


_REAL_SET_DATA = SourceFileLoader.set_data


def _cache_bytecode_outside() -> None:
    """Have the supervisor write `__pycache__`; compiling a framework anew for each command takes seconds."""
    # `pickle` looks for a function in `sys.modules`, which has other modules while a node imports.
    write = pickle.dumps(_write_bytecode)

    def set_data(loader: SourceFileLoader, path: str, data: bytes, *, _mode: int = 0o666) -> None:
        """Have the supervisor write a bytecode file, in place of `SourceFileLoader.set_data`."""
        channel.call_pickled(write, path, bytes(data), _mode)

    SourceFileLoader.set_data = set_data  # type: ignore[method-assign,assignment]


def _write_bytecode(path: str, data: bytes, mode: int) -> None:
    """In the supervisor, write a `.pyc` file for the confined child; other files are refused."""
    if path.endswith(".pyc"):
        _REAL_SET_DATA(SourceFileLoader("", path), path, data, _mode=mode)


def end_child(message: bytes) -> NoReturn:
    """In a confined child or any of its forks, end the child at once and leave the parent a message."""
    channel.call_outside(_end_child, message)
    os._exit(0)


def _end_child(message: bytes) -> None:
    """In the supervisor, store a last message and kill the confined child."""
    assert Supervisor.current is not None
    Supervisor.current.end_child(message)


def allow_endpoint(endpoint: Endpoint) -> None:
    """Allow this confined process one more server, such as demi's own cluster. Raises OSError."""
    if not channel.has_supervisor():
        return
    channel.call_outside(_allow_endpoint, endpoint)
    if isinstance(endpoint, tuple):
        host = endpoint[0]
        resolve = socket.getaddrinfo

        def getaddrinfo(name: Any, *args: Any, **kwargs: Any) -> object:
            """Have the supervisor look up this one name, since name servers are out of reach."""
            if name == host:
                return channel.call_outside(_look_up, name, args, kwargs)
            return resolve(name, *args, **kwargs)

        socket.getaddrinfo = getaddrinfo  # type: ignore[assignment]


def _look_up(name: str, args: Any, kwargs: Any) -> object:
    """In the supervisor, resolve a host name for the confined child."""
    return socket.getaddrinfo(name, *args, **kwargs)


def _allow_endpoint(endpoint: Endpoint) -> None:
    """In the supervisor, allow the confined child to connect to one more endpoint."""
    assert Supervisor.current is not None
    Supervisor.current.referee.allow_endpoint(endpoint)
