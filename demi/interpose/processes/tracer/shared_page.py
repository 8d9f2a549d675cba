"""Lay out the page that demi shares with traced programs, and name the limits that machine code obeys.

The sources of machine code get these names with the prefix `PAGE_`, and the limits without it. After a change
here, run `make machine-code`. A mask has a bit for each of the first 64 descriptors.
"""

from demi.interpose.processes.agent import demi_holds

# The agent runs without demi in the program under test, so it defines the two values that it needs.
ADDRESS = demi_holds.CLOCK_PAGE

TIME = 0
"""The virtual time, in nanoseconds."""
CALLS_LEFT = 8
"""How many more calls of its turn the thread may answer itself."""
QUIET_EPOLL = 16
"""An epoll descriptor that has no events."""
DRAINED = 20
"""A descriptor from which nothing can be read now."""
PROCESS_ID = 24
"""The virtual process id."""
CHILDLESS = 28
"""1 if the process is known to have no child."""
ANSWERED = 32
"""The calls that it has answered itself. A wait counts twice, at its beginning and at its end."""
WAITS_LEFT = 40
"""How many more waits may end without a stop. Only `rounds.c` sets this and the next two, and there is no
data to read then.
"""
QUIET_UNTIL = 48
"""Nothing else happens before this time, if the thread waits; 0 if that is unknown."""
QUIET_UNTIL_NAP = 56
"""The same if it only naps."""
READABLE = 64
"""A descriptor from which something can be read now."""
READABLE_BYTES = 68
"""How much is left: all that is there, which lies just before `WRITTEN`."""
WRITABLE = 72
"""A mask of the connections and outputs that take whatever fits in the page."""
USED = 80
"""The bytes that are used at `WRITTEN`."""
SAVED_1 = 88
"""Room for a register, while bytes are copied."""
SAVED_2 = 96
"""Room for a second one."""
FILES = 104
"""A mask of the descriptors that are trapped, but may go straight to the kernel."""
THREAD_ID = 112
"""The virtual thread id."""
SAVED_3 = 120
"""Room for a third register."""
WAITER = 128
"""The address of a private futex on which exactly one thread waits, or 0."""
RUNNABLE = 8 * demi_holds.RUNNABLE_WORD
"""How many other threads could run."""
SIMULATED = 144
"""A mask of the simulated descriptors."""
REAL = 152
"""A mask of the other descriptors."""
EPOLLS = 160
"""A mask of the epoll descriptors."""
TIMER = 168
"""A timer descriptor, or 0."""
SAVED_NUMBER = 172
"""Room for the number of a call."""
PIPES = 176
"""A mask with the descriptor of a pipe that takes whatever fits in the page."""
FREE_SYNCS = 184
"""1 if `fsync` has no effect."""
NO_SOCKETS = 188
"""1 if the descriptors at `DRAINED` and `READABLE` are no sockets."""
SETTING = 192
"""1 if the timer has been set. The time, the flags and the setting of the last such call follow."""
CONTROL = 248
"""An `epoll_ctl` that succeeds: its operation in two bytes, its socket in two, and its epoll in four."""
UNREAD = 256
"""Data that can be read lies between here and `WRITTEN`."""
WRITTEN = 2048
"""Buffered calls, each with a header of 16 bytes.

A write has the time, the descriptor and the size, followed by its data. A socket option has its value, its
level and number in two bytes each, the descriptor, and 0. The wake-up of a futex has its address, `WAKE`, and
0. The call at `CONTROL` has the data of its event, `WATCH`, and the flags of its event.
"""
ROOM = 4096 - WRITTEN
WAKE = 0xFFFFFFFF
WATCH = 0xFFFFFFFE

TURN = 200
"""The calls that a thread may make before the next one runs."""
NAP = 10_000_000
"""A runtime's sleep of at most so many nanoseconds is a nap; see `ProcessNode.may_nap`."""
GO_IDLE_NS = 60 * 10**9
"""The sleep of Go's monitor while no goroutine can run."""
MAX_IDLE_THREADS = 32
"""The threads that fit into the table of `rounds.c`."""
CLOCK_READ_COST_NS = 100
CLOCK_PERIOD_NS = 1 << 20
"""A read of the clock that reaches a multiple of this is a system call; see `clock_polling.py`."""
CLOCKS = 16
"""The clock ids that have an offset in the table behind `clock.S`."""
LIMITS = (
    "TURN",
    "NAP",
    "GO_IDLE_NS",
    "MAX_IDLE_THREADS",
    "CLOCK_READ_COST_NS",
    "CLOCK_PERIOD_NS",
    "CLOCKS",
)

OWN_CODE = 0x20000
OWN_CODE_SIZE = 0x20000
OWN_ROOM = 4096
"""The address and size of the code of `syscall_buffer.S`, and the size of one copy. It lies below every
program, and is aligned to its size for `filter_of`.
"""
