"""Draw a program that prints some expressions, and compare `demi watch` with what it has printed.

    python tests/debugger/drawn_values.py go|c|rust|python SEED [COUNT]

The operators are joined without regard to precedence, so the compiler alone decides what they mean.
"""

from __future__ import annotations

import json
import math
import os
import re
import subprocess
import sys
import tempfile
from pathlib import Path
from random import Random
from typing import NamedTuple

LANGUAGES = "go", "c", "rust", "python"
OPERATORS = ["+", "+", "-", "-", "*", "/", "%", "&", "|", "^", "<<", ">>"]
COMPARISONS = ["==", "!=", "<", "<=", ">", ">="]
NO_VALUE = "error"
TARGET = """\
import demi

target = demi.processes("values", {{"n1": demi.Server({command!r}, ends=True)}})
"""


class Program(NamedTuple):
    """A source whose line with `HERE` precedes a statement that prints each expression.

    It sleeps at its end, so that its run has a step.
    """

    file: str
    source: str
    build: str
    command: str
    expressions: list[str]


class Comparison(NamedTuple):
    """`wrong` has a sentence for each wrong value. `refused` has the expressions that have one in truth."""

    right: int
    wrong: list[str]
    refused: list[str]


def draw_arithmetic(draws, draw_operand, operators, prefixes="", depth=0):
    """Return up to four operands. No operator joins two literals, whose overflow a compiler would reject."""
    text = draw_operand()
    follows_literal = False
    for _ in range(draws.randint(0, 3 - depth)):
        operator = draws.choice(operators)
        needs_literal = operator in ("/", "%", "<<", ">>")
        if needs_literal and follows_literal:
            continue
        follows_literal = needs_literal or (not follows_literal and draws.random() < 0.2)
        if follows_literal:
            operand = str(draws.randint(1, 7))
        elif depth < 2 and draws.random() < 0.2:
            operand = f"({draw_arithmetic(draws, draw_operand, operators, prefixes, depth + 1)})"
        else:
            operand = draw_operand()
        if prefixes and not follows_literal and draws.random() < 0.15:
            operand = draws.choice(prefixes) + operand
        if operator in ("<<", ">>") and draws.random() < 0.7:
            text = f"({text} {operator} {operand})"  # In C and Rust, a sum would join the count.
        else:
            text += f" {operator} {operand}"
    return text


def draw_condition(draws, draw_number):
    """Return a number, a comparison, or several comparisons."""
    if draws.random() < 0.6:
        return draw_number()
    text = f"{draw_number()} {draws.choice(COMPARISONS)} {draw_number()}"
    while draws.random() < 0.25 and len(text) < 120:
        text += f" {draws.choice(['&&', '||'])} {draw_number()} {draws.choice(COMPARISONS)} 3"
    return text


def draw_integer(draws, bits, is_signed):
    highest = (1 << bits - is_signed) - 1
    value = min(draws.choice([draws.randint(1, 9), draws.randint(1, 200), highest - 2]), highest)
    return -value if is_signed and draws.random() < 0.3 else value


def draw_go(draws, count):
    kinds = ["int", "int64", "uint64", "uint32", "int32", "uint16", "int16", "uint8", "int8"]

    def draw_value(kind):
        return draw_integer(draws, int(kind.lstrip("uint") or 64), kind[0] == "i")

    def draw_operand(kind):
        names = [f"s.a{kind}", f"s.b{kind}", f"v{kind}", f"g{kind}", f"s.list{kind}[v & 1]"]
        others = [f"{kind}(s.a{draws.choice(kinds)})", f"{kind}(len(s.role))", f"(v{kind} + 1<<v)"]
        return draws.choice([*names, *others])

    def draw_expression():
        if draws.random() < 0.08:
            words = ["s.role", "s.role[1:]", "leader", '"leader"', 's.role + "s"']
            return f"{draws.choice(words)} {draws.choice(COMPARISONS)} {draws.choice(words)}"
        if draws.random() < 0.08:
            names = ["s.ratio", "float64(s.aint16)", "float64(float32(vint32) / 3)"]
            return draw_arithmetic(draws, lambda: draws.choice(names), "+-*/", "-")
        kind = draws.choice(kinds)
        operators = [*OPERATORS, "&^"]
        return draw_condition(
            draws, lambda: draw_arithmetic(draws, lambda: draw_operand(kind), operators, "-^")
        )

    expressions = [draw_expression() for _ in range(count)]
    lines = ["package main", 'import "time"', "type Role string", 'var leader Role = "leader"']
    lines += ["type state struct {", "role Role; ratio float64"]
    lines += [f"a{kind}, b{kind} {kind}; list{kind} []{kind}" for kind in kinds]
    lines += ["}", "var kept []any"]
    lines += [f"var g{kind}, v{kind} {kind} = {draw_value(kind)}, 0" for kind in kinds]
    lines += ["func main() {", 's := &state{role: Role("leaders"[:6]), ratio: 2.5}']
    lines += [f"v := {draws.randint(0, 9)}", "kept = append(kept, s, &leader)"]
    for kind in kinds:
        lines += [f"s.a{kind}, s.b{kind} = {draw_value(kind)}, {draw_value(kind)}"]
        lines += [f"s.list{kind} = []{kind}{{{draw_value(kind)}, {draw_value(kind)}}}"]
        lines += [
            f"kept = append(kept, &g{kind}, &v{kind})",
            f"var v{kind} {kind} = 1; _ = v{kind}",
        ]
    lines += ["if v >= 0 {"]
    for kind in kinds:  # An inner variable, which may be on the heap, hides two outer ones.
        escape = draws.choice([f"kept = append(kept, &v{kind})", f"_ = v{kind}"])
        lines += [f"var v{kind} {kind} = {draw_value(kind)}; {escape}"]
    lines += ["println() // HERE", *(f'println("=", {text})' for text in expressions)]
    lines += [f"g{kind} := 0; _ = g{kind}" for kind in kinds]  # These do not exist yet.
    build = "go build -gcflags=-N -o main main.go"
    return Program(
        "main.go", "\n".join([*lines, "}; time.Sleep(1e8) }"]), build, "./main", expressions
    )


def draw_c(draws, count):
    kinds = [("int {}", 20), ("long {}", 40), ("unsigned {}", 32), ("unsigned long {}", 63)]
    kinds += [("unsigned short {}", 16), ("signed char {}", 8), ("unsigned char {}", 8)]
    kinds += [
        ("unsigned {} : 9", 9),
        ("int {} : 12", 12),
        ("unsigned {} : 31", 12),
        ("_Bool {}", 1),
    ]
    fields = [kind.format(f"f{number}") for number, (kind, _) in enumerate(kinds)]
    values = [draw_integer(draws, bits, kind[0] in "ils") for kind, bits in kinds]
    names = [f"{owner}f{number}" for number in range(len(kinds)) for owner in ("s.", "p->")]
    names += ["v", "g", "role", "LEADER", "list[v & 1]", "*(list + 1)", "sizeof(s)", "0xfffffff0"]

    def draw_operand():
        name = draws.choice(names)
        if draws.random() < 0.1:
            return f"({draws.choice(['char', 'unsigned', 'long', 'unsigned short'])}){name}"
        if draws.random() < 0.1:
            return f"({name} > 5 ? {draws.choice(names)} : {draws.choice(names)})"
        return name

    def draw_expression():
        if draws.random() < 0.08:
            operands = ["ratio", "0.1f", "s.f0", "s.f2"]
            return "ratio * " + draw_arithmetic(draws, lambda: draws.choice(operands), "+-*/", "-")
        return draw_condition(draws, lambda: draw_arithmetic(draws, draw_operand, OPERATORS, "-~!"))

    expressions = [draw_expression() for _ in range(count)]
    lines = [
        "#include <stdio.h>",
        "#include <unistd.h>",
        '#define SHOW(x) printf("= %.21Lg\\n", (long double)(x))',
    ]
    lines += [f"struct {{ {'; '.join(fields)}; }} s = {{{', '.join(map(str, values))}}}, *p = &s;"]
    lines += ["enum { FOLLOWER, LEADER } role; int g = 7, v = 1; float ratio = 2.3f;"]
    lines += ["int main(void) {", f"short v = {draws.randint(-9, 9)}, list[2] = {{-3, 300}};"]
    lines += [
        'puts(""); // HERE',
        *(f"SHOW({text});" for text in expressions),
        "int g = 0;",
        "usleep(1e5); }",
    ]
    return Program("main.c", "\n".join(lines), "cc -w -g -o main main.c", "./main", expressions)


def draw_rust(draws, count):
    kinds = ["i64", "u64", "usize", "u32", "i32", "u16", "i16", "u8", "i8", "u128"]

    def draw_value(kind):
        bits = min(int(kind[1:].replace("size", "64")), 100)
        return draws.choice([draws.randint(1, 9), draw_integer(draws, bits, kind[0] == "i")])

    def draw_operand(kind):
        names = [f"s.a{kind}", f"s.pair{kind}.1", f"v{kind}", f"*r{kind}", f"s.list{kind}[v & 1]"]
        others = [f"(s.a{draws.choice(kinds)} as {kind})", f"(s.name.len() as {kind})"]
        return draws.choice([*names, *others, f"(r{kind} + 1)", f"(v{kind} | 1 << v)"])

    def draw_expression():
        if draws.random() < 0.08:
            return draws.choice(['s.name == "leader"', 's.name != "lead"', "!s.name.is_empty()"])
        if draws.random() < 0.08:
            names = ["s.ratio", "(s.ai16 as f64)", "0.1"]
            text = "s.ratio * " + " - ".join(draws.choices(names, k=2))
            return draws.choice([text, f"({text}) as {draws.choice(kinds)}"])
        kind = draws.choice(kinds)
        prefixes = "!-" if kind[0] == "i" else "!"
        return draw_condition(
            draws, lambda: draw_arithmetic(draws, lambda: draw_operand(kind), OPERATORS, prefixes)
        )

    expressions = [draw_expression() for _ in range(count)]
    lines = ["#![allow(warnings, arithmetic_overflow, unconditional_panic)]"]
    lines += ["struct State { name: String, ratio: f64,"]
    lines += [
        f"a{kind}: {kind}, pair{kind}: (u8, {kind}), list{kind}: Vec<{kind}>," for kind in kinds
    ]
    lines += ["}", "fn show(text: &dyn Fn() -> String) {"]
    lines += ["let found = std::panic::catch_unwind(std::panic::AssertUnwindSafe(text));"]
    lines += [f'println!("= {{}}", found.unwrap_or("{NO_VALUE}".into())); }}', "fn main() {"]
    lines += ["std::panic::set_hook(Box::new(|_| ()));"]
    lines += ['let s = &State { name: "leader".into(), ratio: 91.5,']
    for kind in kinds:
        lines += [f"a{kind}: {draw_value(kind)}, pair{kind}: (0, {draw_value(kind)}),"]
        lines += [f"list{kind}: vec![{draw_value(kind)}, {draw_value(kind)}],"]
    lines += ["};", f"let v: usize = {draws.randint(0, 6)};"]
    for kind in kinds:
        lines += [f"let v{kind}: {kind} = {draw_value(kind)}; let r{kind} = &v{kind};"]
        lines += [f"let v{kind}: {kind} = {draw_value(kind)};"]
    lines += ["println!(); // HERE", *(f"show(&|| ({text}).to_string());" for text in expressions)]
    lines += ["std::thread::sleep(std::time::Duration::from_millis(100)); }"]
    return Program("main.rs", "\n".join(lines), "rustc -g main.rs", "./main", expressions)


def draw_python(draws, count):
    mappings = ["dict(a=1, b=2)", "OrderedDict(a=1, b=2)", "Counter('aab')", "Headers(a=1)"]
    mappings += ["defaultdict(int, a=1)", "MappingProxyType(dict(a=3))"]
    sequences = ["[3, 1, 2]", "deque([3, 1])", "(1, 2)", "range(3)", "b'a b'"]
    values = [*mappings, *sequences, "{1, 2}", "'a b'", "ChainMap(dict(a=1))"]
    forms = ["{}", "len({})", "list({})", "sorted({})", "max({})", "'a' in {}", "[x for x in {}]"]
    of_mapping = ["{}['a']", "{}.get('A')", "list({}.keys())", "list({}.items())", "{}.values()"]
    of_sequence = ["{}[0]", "{}[-1]", "{}.count(1)", "sum({}) / len({})", "{}.index(1)"]
    numbers = ["local", "shared", "captured", "self.__term", "len(v0)", "v6[1]"]

    def draw_expression():
        if draws.random() < 0.4:
            operators = [*OPERATORS, "and", "or", "<"]
            return draw_arithmetic(draws, lambda: draws.choice(numbers), operators, "-~")
        index = draws.randrange(len(values))
        own = of_mapping * (index < len(mappings)) + of_sequence * (values[index] in sequences)
        return draws.choice([*forms, *own, *own]).replace("{}", f"v{index}")

    expressions = [draw_expression() for _ in range(count)]
    lines = ["from collections import *", "from types import MappingProxyType"]
    lines += [
        "class Headers(dict): pass",
        "local = captured = 0",
        f"shared = {draws.randint(1, 9)}",
    ]
    lines += [*(f"v{index} = {value}" for index, value in enumerate(values)), "v1.move_to_end('a')"]
    lines += [
        "class Base:",
        " def run(self):",
        "  self.__term, captured = 4, 5",
        "  def show(local):",
    ]
    lines += ["   print(self.__term, captured)  # HERE"]
    for text in expressions:
        lines += [
            f"   try: print('=', repr({text}))",
            f"   except Exception: print('= {NO_VALUE}')",
        ]
    lines += [f"  show({draws.randint(-9, 9)})", "class Store(Base):"]
    lines += [
        " def __init__(self): self.__term = 9",
        "Store().run()",
        "import time",
        "time.sleep(0.1)",
    ]
    return Program("main.py", "\n".join(lines), "true", f"{sys.executable} -S main.py", expressions)


def compare(language, seed, count, folder, run_demi):
    """Draw a program into a folder, and watch it. `run_demi` is like that of `starter.py`."""
    program = globals()[f"draw_{language}"](Random(seed), count)
    (folder / program.file).write_text(program.source + "\n")
    (folder / "target.py").write_text(TARGET.format(command=program.command))
    subprocess.run(program.build.split(), cwd=folder, check=True)
    done = subprocess.run(
        program.command.split(), cwd=folder, capture_output=True, text=True, check=True
    )
    printed = re.findall(r"^= (.*)", done.stdout + done.stderr, re.MULTILINE)
    truths = dict(zip(program.expressions, printed, strict=True))
    run_demi(["-q", "run", "target.py", "--seed", "1"], folder, os.environ)
    line = program.source[: program.source.index("HERE")].count("\n") + 1
    words = ["--json", "watch", "traces/values-seed1.jsonl", "--target", "target.py"]
    watched = run_demi(
        [*words, "--line", f"{program.file}:{line}", "--", *truths], folder, os.environ
    )
    rows = [json.loads(row) for row in watched.stdout.splitlines()]
    shown = next((row["values"] for row in rows if row["type"] == "line"), None)
    assert shown, watched.stdout
    answers = {text: value for text, value in shown.items() if value[0] != "<"}
    wrong = [
        f"{text} is {truths[text]}, but demi shows {value}"
        for text, value in answers.items()
        if not is_same(value, truths[text], language)
    ]
    refused = [
        f"{text}: {shown[text]}"
        for text, truth in truths.items()
        if text not in answers and truth != NO_VALUE
    ]
    return Comparison(len(answers) - len(wrong), wrong, refused)


def is_same(shown, truth, language):
    """Compare two values, which may be formatted differently."""
    if language == "python" or shown == truth:
        return shown == truth
    shown = shown.partition(" '")[0]  # gdb adds the character to a byte.
    if language == "c":
        shown = {"true": "1", "false": "0", "FOLLOWER": "0", "LEADER": "1"}.get(shown, shown)
    if shown == truth or not re.search(r"\d[.e]", shown + truth) or truth == NO_VALUE:
        return shown == truth or {shown, truth} == {"0", "-0"}
    return math.isclose(float(shown), float(truth), rel_tol=1e-8)


def _run_demi(words, folder, environment):
    command = [sys.executable, "-m", "demi", *words]
    return subprocess.run(
        command, cwd=folder, env=environment, capture_output=True, text=True, check=False
    )


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as name:
        size = int(sys.argv[3]) if sys.argv[3:] else 300
        result = compare(sys.argv[1], int(sys.argv[2]), size, Path(name), _run_demi)
    print(*result.wrong, *result.refused, sep="\n")
    print(f"{result.right} right, {len(result.wrong)} wrong, {len(result.refused)} refused")
