"""The search of a process's heap."""

import ctypes
import mmap
import os
import sys
from types import SimpleNamespace

import pytest

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="the module needs Linux")


def test_only_whole_and_aligned_patterns_are_found(monkeypatch):
    from demi.interpose.processes.languages import heap

    pattern = b"\xa1\xb2\xc3\xd4\xe5\x7f\0\0"
    memory = mmap.mmap(-1, 4096)
    memory[16:24] = memory[35:43] = memory[4088:] = pattern
    memory[64:72] = pattern[:7] + b"\x01"
    first = ctypes.addressof(ctypes.c_char.from_buffer(memory))
    mapping = SimpleNamespace(first=first, last=first + 4096, inode=0, path="")
    monkeypatch.setattr(heap, "mapped", lambda pid, rights: [mapping])
    process = SimpleNamespace(pid=os.getpid(), read=ctypes.string_at)
    assert [*heap.find_in_heap(process, pattern)] == [first + 16, first + 4088]


@pytest.mark.parametrize(("has_pagemap", "pages"), [(True, 1), (False, 64)])
def test_untouched_pages_are_not_read_if_the_kernel_tells_them(monkeypatch, has_pagemap, pages):
    from demi.interpose.processes.languages import heap

    memory, sizes = mmap.mmap(-1, 64 * mmap.PAGESIZE), []
    memory[8:16] = b"pattern!"
    first = ctypes.addressof(ctypes.c_char.from_buffer(memory))
    mapping = SimpleNamespace(first=first, last=first + len(memory), inode=0, path="")
    monkeypatch.setattr(heap, "mapped", lambda pid, rights: [mapping])

    def read(address, size):
        sizes.append(size)
        return ctypes.string_at(address, size)

    process = SimpleNamespace(pid=os.getpid() if has_pagemap else 0, read=read)
    assert [*heap.find_in_heap(process, b"pattern!")] == [first + 8]
    assert sizes == [pages * mmap.PAGESIZE]
