"""One folder knows the processor, and its machine code is what its sources say."""

from __future__ import annotations

import re
import shutil
from importlib import import_module
from pathlib import Path

import pytest

import demi
from demi.interpose.processes.tracer import generate, shared_page
from demi.interpose.processes.tracer.processor import machine_code

PACKAGE = Path(demi.__file__).parent
TRACER = machine_code.FOLDER.parent
PROCESSORS = "x86_64", "arm64"
STALE = "{} and its .hex file differ; run `make machine-code`"
each_source = pytest.mark.parametrize(
    "source", generate.sources(), ids=lambda path: f"{path.parent.name}/{path.name}"
)


def module_of(processor, name):
    return import_module(f"demi.interpose.processes.tracer.{processor}.{name}")


def code_of(path):
    return machine_code.parse(path.with_suffix(".hex").read_text("ascii"))


@each_source
def test_the_code_was_generated_from_its_source(source: Path) -> None:
    assert generate.is_current(source), STALE.format(source.name)


@each_source
@pytest.mark.slow
def test_the_compiler_gives_the_same_code(source: Path) -> None:
    tool = generate.tool_for(source, "gcc" if source.suffix == ".c" else "as")
    if not (shutil.which("gcc") and shutil.which(tool)):
        pytest.skip(f"gcc or {tool} is not installed")
    header = source.with_suffix(".hex").read_text("ascii").splitlines()
    if source.suffix == ".c" and f"# compiler: {generate.compiler()}" not in header:
        pytest.skip("another version of gcc may choose other instructions")
    made = generate.compile_source(source)
    assert made == code_of(source), STALE.format(source.name)


def test_all_code_has_a_source() -> None:
    assert {source.with_suffix(".hex") for source in generate.sources()} == {*TRACER.rglob("*.hex")}
    assert len(code_of(TRACER / "x86_64/syscall_buffer").code) + 8 <= shared_page.OWN_ROOM


@pytest.mark.parametrize(
    ("file", "old", "new"),
    [
        ("rounds.c", "FLOOD = 50000", "FLOOD = 5000"),
        ("clock.hex", "83e70f", "83e707"),
        ("clock.hex", "clock_gettime = 0", "clock_gettime = 1"),
    ],
)
def test_a_changed_file_is_noticed(file: str, old: str, new: str, tmp_path: Path) -> None:
    (tmp_path / "x86_64").mkdir()
    for path in TRACER.glob(f"x86_64/{Path(file).stem}.*"):
        shutil.copy(path, tmp_path / "x86_64")
    (source,), changed = generate.sources(tmp_path), tmp_path / "x86_64" / file
    assert generate.is_current(source)
    changed.write_text(changed.read_text("utf-8").replace(old, new), "utf-8")
    assert not generate.is_current(source)


@pytest.mark.parametrize("name", ["TURN", "CALLS_LEFT"])
def test_a_changed_definition_is_noticed(name: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(shared_page, name, getattr(shared_page, name) + 8)
    stale = [source.name for source in generate.sources() if not generate.is_current(source)]
    assert stale == ["rounds.c", "syscall_buffer.S"]


@pytest.mark.parametrize(
    ("processor", "restarted"), [("x86_64", (0x1000, 7)), ("arm64", (0xFFE, 1))]
)
def test_the_fast_ways_to_read_a_call_agree_with_the_methods(processor, restarted):
    module = module_of(processor, "registers")
    registers = module.Registers(0)
    registers.set_arguments([1, 2, 3, 4, 5, 6])
    registers.number, registers.pc = 7, 0x1002
    assert module.CALL.unpack_from(registers.regs) == (4, 6, 5, 3, 2, 1, 7)
    assert module.CALL_SITE.unpack_from(registers.regs) == (1, 7, 0x1002)
    registers.restart()
    assert (registers.pc, registers.result, registers.number) == (*restarted, 2**64 - 1)


@pytest.mark.slow
def test_arm64_has_every_name_that_other_code_uses():
    modules = "abi|gdb|go_abi|instructions|rdrand|rdtsc|unwinding|watchpoints"
    texts = (path.read_text("utf-8") for path in PACKAGE.rglob("*.py"))
    used = {
        (module, name)
        for text in texts
        if "tracer.processor import" in text
        for module, name in re.findall(rf"\b({modules})\.(\w+)", text)
        if hasattr(module_of("x86_64", module), name)
    }
    assert len(used) > 40
    assert not [one for one in used if not hasattr(module_of("arm64", one[0]), one[1])]
    first, second = (module_of(name, "registers").Registers for name in PROCESSORS)
    assert {*dir(first(0))} <= {*dir(second(0))}


def test_a_step_passes_a_whole_atomic_sequence_of_arm64():
    instructions = module_of("arm64", "instructions")
    # ldaxr w1, [x0]; cbnz w1, +24; stxr w2, w3, [x0]; cbnz w2, -12; ret
    words = 0x885FFC01, 0x350000C1, 0x88027C03, 0x35FFFFA2, 0xD65F03C0
    assert instructions.exits_of_exclusive(words) == [16, 28]
    assert instructions.exits_of_exclusive(words[:2]) == []


OF_THE_PROCESSOR = re.compile(
    r"(?i:\b(?:[re][abcd]x|[re][sd]i|r[sb]p|rip|r8|r9|r1[0-5]|eflags|[xy]mm\d*)\b|orig_rax|[fg]s_base)"
    r"|\.regs\[(?!NUMBER\]|RESULT\])"  # a register by its position
    r"|import.*x86_64|x86_64.*import"
    r'|fromhex\(\s*"|\\xcc|\\x0f\\x05'  # machine code
)


@pytest.mark.slow
def test_no_other_file_names_a_register_or_holds_machine_code() -> None:
    folders = "interpose/processes", "debugger", "flaky", "confinement", "linux"
    files = [
        path
        for folder in folders
        for path in sorted((PACKAGE / folder).rglob("*"))
        if path.suffix in (".py", ".c", ".S") and path.parent.name not in PROCESSORS
        if path.name not in ("processor.py", "generate.py", "machine_code.py", "registers.py")
    ]
    found = [
        f"{path.relative_to(PACKAGE)}: {match[0]}"
        for path in files
        for match in OF_THE_PROCESSOR.finditer(path.read_text("utf-8"))
    ]
    assert len(files) > 100 and not found


@pytest.mark.parametrize(
    "line",
    ["x = RAX", "# in rdi", "tracee.regs[16]", "from .x86_64 import abi", 'bytes.fromhex("c3")'],
)
def test_that_check_can_fail(line: str) -> None:
    assert OF_THE_PROCESSOR.search(line)
