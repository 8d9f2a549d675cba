"""Present the general registers of a stopped thread by their roles. Each processor has a subclass."""

from __future__ import annotations

import ctypes
from abc import ABC, abstractmethod
from collections.abc import Callable, Sequence
from typing import Any, ClassVar, Protocol


class Register(Protocol):
    """The type of a property that `register` makes."""

    def __get__(self, registers: object, owner: object) -> int: ...

    def __set__(self, registers: object, value: int) -> None: ...


def register(position: int, *, is_signed: bool = False) -> Any:
    """Return a property for one of the words in `regs`."""

    def read(self: GeneralRegisters) -> int:
        value: int = self.regs[position]
        return value - (1 << 64) if is_signed and value >> 63 else value

    def write(self: GeneralRegisters, value: int) -> None:
        self.regs[position] = value

    return property(read, write)


class GeneralRegisters(ABC):
    """A copy of the registers of a stopped thread. Values may be set as signed or as unsigned.

    Attributes:
        tid: The real id of the thread.
        regs: The registers as words, in the kernel's order.
        pc: The program counter. At a system call it points just past that instruction.
        sp: The stack pointer.
        frame_pointer: The address at which the current function has saved its caller's frame pointer.
        link: The return address of the last call, on a processor that keeps it in a register, or else 0.
        number: The number of the system call at which the thread is stopped.
        result: The signed result of that call.
    """

    __slots__ = ("regs", "tid")

    WORDS: ClassVar[int]
    ARGUMENTS: ClassVar[tuple[int, ...]]
    """The positions of a system call's arguments in `regs`."""
    SYSCALL_BYTES: ClassVar[int]

    pc: Register
    sp: Register
    frame_pointer: Register
    link: int
    number: Register
    result: Register

    def __init__(self, tid: int) -> None:
        self.tid = tid
        self.regs: Any = (ctypes.c_ulonglong * self.WORDS)()

    @abstractmethod
    def transfer_requests(self) -> tuple[tuple[int, ...], tuple[int, ...]]:
        """Return the arguments of `ptrace` that write the registers, and those that read them."""

    def adapt(
        self,
        run: Callable[[Any, int], None],
        calls: Any,
        starts: Sequence[Any],
        status: ctypes.c_uint,
    ) -> Callable[[Any, int], None]:
        """Return what executes the prepared calls of a `Tracee`, if `run` alone does not suffice."""
        return run

    @property
    @abstractmethod
    def thread_pointer(self) -> int:
        """The address of the thread's control block."""

    @property
    def call_site(self) -> int:
        """The address of the instruction that has made the system call."""
        return self.pc - self.SYSCALL_BYTES

    @property
    @abstractmethod
    def breakpoint_address(self) -> int:
        """The address of the breakpoint that the thread has just hit."""

    def is_at_fatal_trap(self) -> bool:
        """Return whether a SIGTRAP comes from an instruction of the program that it cannot get past."""
        return False

    def argument(self, position: int) -> int:
        """Return an argument of the system call. The first has position 0."""
        value: int = self.regs[self.ARGUMENTS[position]]
        return value

    def arguments(self) -> list[int]:
        """Return all six arguments of the system call."""
        regs = self.regs
        return [regs[position] for position in self.ARGUMENTS]

    def set_argument(self, position: int, value: int) -> None:
        """Replace an argument of the system call."""
        self.regs[self.ARGUMENTS[position]] = value

    def set_arguments(self, values: Sequence[int]) -> None:
        """Replace the first arguments of the system call."""
        for position, value in enumerate(values):
            self.set_argument(position, value)

    def skip(self) -> None:
        """Keep the kernel from executing or restarting the current system call."""
        self.number = -1

    @abstractmethod
    def prepare_call(self, number: int) -> None:
        """Skip the current call, and make the system call instruction at `pc` execute this one."""

    def restart(self, number: int | None = None) -> None:
        """Go back to the instruction of the current call, to make it again or to make another one."""
        self.pc = self.call_site
        self.prepare_call(self.number if number is None else number)

    @abstractmethod
    def may_begin_call(self) -> bool:
        """Return False if a stop at a system call is surely not at its entry."""

    def save(self) -> list[int]:
        """Return the values of all registers, for `restore` or for a comparison."""
        values: list[int] = self.regs[:]
        return values

    def restore(self, saved: Sequence[int]) -> None:
        """Set all registers to saved values."""
        self.regs[:] = saved

    @abstractmethod
    def identify_moment(self) -> list[int]:
        """Return the values of the registers that neither a system call nor a single step disturbs."""
