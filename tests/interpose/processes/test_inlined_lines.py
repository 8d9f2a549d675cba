"""A line of an inlined function is watched under the name of that function, and has its callers."""

import subprocess
from pathlib import Path

import pytest
from needs import require_program

from demi.interpose.processes.coverage.go import _GoCode
from demi.interpose.processes.coverage.native import NativeCode
from demi.interpose.processes.languages.elf import ElfFile
from demi.interpose.processes.languages.native_stack import Module, NativeFrame
from demi.trace.locations import SourceLine, bare_function

C = """#include <unistd.h>
static inline void save(int n) {
    if (n > 1) fsync(n);
}
static inline void accept_entry(int n) { save(n + 1); }
int main(int n, char **words) { accept_entry(n); return 0; }
"""
RUST = """unsafe extern "C" { fn fsync(n: i32) -> i32; }
#[inline(always)] fn save(n: i32) {
    if n > 1 { unsafe { fsync(n); } }
}
#[inline(always)] fn accept_entry(n: i32) { save(n + 1); }
fn main() { accept_entry(std::process::id() as i32); }
"""
GO = """package main
func save(n int) {
    if n > 1 { println(n) }
}
func accept_entry(n int) { save(n + 1) }
var count int
func main() { accept_entry(count) }
"""
BUILDS = {
    "c": ("store.c", C, "cc -g -O2 store.c -o store"),
    "c with DWARF 4": ("store.c", C, "cc -gdwarf-4 -O2 store.c -o store"),
    "c++": ("store.cc", C, "c++ -g -O2 store.cc -o store"),
    "rust": ("store.rs", RUST, "rustc -g -O store.rs"),
    "go": ("store.go", GO, "go build store.go"),
    "stripped go": ("store.go", GO, "go build -ldflags=-s store.go"),
    "position-independent go": ("store.go", GO, "go build -buildmode=pie store.go"),
}


@pytest.mark.slow
@pytest.mark.parametrize("build", BUILDS)
def test_an_inlined_line_has_its_function_and_its_callers(build, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    file, source, command = BUILDS[build]
    require_program(command.split()[0])
    Path(file).write_text(source)
    subprocess.run(command.split(), check=True)
    path = str(tmp_path / "store")
    module = Module(range(1 << 40), 0, ElfFile(path), path, path)
    code = _GoCode(module.elf) if source is GO else NativeCode(module)
    address = max(at for at, line in code.lines.items() if line.line == 3 and file in line.path)
    if source is GO:
        stack = [*code.name_callers([address + 1], 0)]
    else:
        stack = code.list_frames(NativeFrame(module, address, address))
    names = [(bare_function(SourceLine(*frame[:3])), frame.line) for frame in stack]
    assert names == [("save", 3), ("accept_entry", 5), ("main", source.count("\n"))]
    assert stack[0] == code.lines[address] and (stack[0].path, stack[0].function) in code.shapes


ONLY_LIBRARY_CALLS = """use std::io::Read;
fn recover() -> usize {
    let mut bytes = Vec::new();
    std::io::stdin().take(64).read_to_end(&mut bytes).unwrap();
    bytes.iter().copied().max().unwrap_or_default().into()
}
fn main() { std::process::exit(recover() as i32); }
"""


@pytest.mark.slow
def test_a_line_that_only_calls_inlined_library_code_is_watched(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    require_program("rustc")
    Path("store.rs").write_text(ONLY_LIBRARY_CALLS)
    subprocess.run(["rustc", "-g", "-O", "store.rs"], check=True)
    path = str(tmp_path / "store")
    code = NativeCode(Module(range(1 << 40), 0, ElfFile(path), path, path))
    lines = {(line.function, line.line) for line in code.lines.values()}
    assert ("store::recover", 5) in lines
    assert {function for function, _ in lines} == {"store::recover", "store::main"}
