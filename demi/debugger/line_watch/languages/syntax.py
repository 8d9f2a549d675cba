"""Parse an expression of C, Go or Rust into a tree, with the precedence of its language."""

from __future__ import annotations

import re
from typing import NamedTuple

from demi.debugger.line_watch.languages.problems import Invalid, SideEffect

MAX_TOKENS = 200
"""Parsing and evaluating are recursive, and must stay within Python's limit."""
COMPARISONS = "==", "!=", "<", "<=", ">", ">="
_TOKEN = re.compile(
    r"""\s*(?:
    (?P<number>0[xX]\w+|(?:\d[\d_]*(?:\.(?![.A-DG-Za-dg-z_])\d*)?|\.\d+)(?:[eE][-+]?\d+)?\w*)
    |(?P<character>b?'(?:[^'\\]|\\.\w*)')
    |(?P<string>"(?:[^"\\]|\\.)*"|`[^`]*`)
    |(?P<name>(?:::)?(?:'[^']+'|\$?\w+)(?:::\w+)*)
    |(?P<operator><<=|>>=|[-+*/%&|^=!<>]=|<<|>>|&&|\|\||&\^|\+\+|--|->|<-|\.\.|\S)
    )""",
    re.VERBOSE,
)
_ASSIGNMENT = re.compile(r"(?:[-+*/%&|^]|<<|>>)?=|\+\+|--|<-")
_C_TYPE = re.compile(
    r"(?:const|volatile|struct|union|enum|class|(?:un)?signed|char|short|int|long|float|double|bool"
    r"|_Bool|\w+_t)\b.*|.*\*"
)
_C_SUFFIXES = ".c .h .cc .cpp .cxx .c++ .C .hh .hpp .hxx .inc .inl .ipp .tcc .y .l"
_C_LEVELS = "||", "&&", "|", "^", "&", "== !=", "< <= > >=", "<< >>", "@", "+ -", "* / %"
_LEVELS = {
    "c": _C_LEVELS,
    "go": ("||", "&&", "== != < <= > >=", "@", "+ - | ^", "* / % << >> & &^"),
    "rust": ("||", "&&", "== != < <= > >=", "|", "^", "&", "<< >>", "@", "+ -", "* / %", "as"),
    "other": ("||", "&&", "== != < <= > >="),
}
"""The binary operators of each language, from the weakest to the strongest. `@` is gdb's own."""
_PREFIXES = {"c": "+-!~*&", "go": "+-!^*&", "rust": "-!*&", "other": "-*"}


class Node(NamedTuple):
    """A part of an expression. `text` is its literal, name, operator or type."""

    kind: str
    text: str
    operands: tuple[Node, ...] = ()


class _Token(NamedTuple):
    kind: str
    text: str
    start: int


def find_language(file: str) -> str:
    """Return the language of a source file. Of an "other" one, demi knows no arithmetic."""
    if file.endswith(tuple(_C_SUFFIXES.split())):
        return "c"
    return {"go": "go", "rs": "rust"}.get(file.rpartition(".")[2], "other")


def parse(text: str, language: str) -> Node:
    """Return the tree of an expression. Raise Invalid or SideEffect if it is refused."""
    return _Parser(text, language).parse()


def _split(text: str, language: str) -> list[_Token]:
    tokens: list[_Token] = []
    position = 0
    while match := _TOKEN.match(text, position):
        kind = match.lastgroup or ""
        word = match[kind]
        if language != "go" and word in ("<-", "&^"):
            word = word[0]
        elif language == "rust" and kind == "number":  # `pair.0.1` has no fraction.
            is_field = bool(tokens) and tokens[-1].text == "."
            if word[0] == "." or is_field:
                word = word.partition(".")[0] or "."
                kind = "name" if is_field else "operator"
        tokens.append(_Token(kind, word, match.end() - len(match[match.lastgroup or 0])))
        position = tokens[-1].start + len(word)
    return [*tokens, _Token("end", "", len(text))]


class _Parser:
    def __init__(self, text: str, language: str) -> None:
        self._text = text
        self._language = language
        self._tokens = _split(text, language)
        self._position = 0
        levels = enumerate(_LEVELS[language])
        self._strengths = {word: level for level, words in levels for word in words.split()}

    def parse(self) -> Node:
        if any(_ASSIGNMENT.fullmatch(token.text) for token in self._tokens):
            raise SideEffect("it assigns")
        if len(self._tokens) > MAX_TOKENS:
            raise Invalid(f"it has more than {MAX_TOKENS} parts")
        tree = self._parse_expression()
        self._expect("")
        return tree

    @property
    def _next(self) -> _Token:
        return self._tokens[self._position]

    def _take(self) -> _Token:
        token = self._next
        if token.kind == "end":
            raise self._unexpected()
        self._position += 1
        return token

    def _accept(self, text: str) -> bool:
        is_next = self._next.text == text
        self._position += is_next
        return is_next

    def _expect(self, text: str) -> None:
        if not self._accept(text):
            raise self._unexpected()

    def _unexpected(self) -> Invalid:
        if self._next.kind == "end":
            return Invalid("it is incomplete")
        return Invalid(f"demi cannot evaluate it from {self._text[self._next.start :]!r} on")

    def _take_until(self, opening: str, closing: str) -> str:
        """Return the text up to the bracket that closes the one just taken."""
        start = self._next.start
        depth = 1
        while depth:
            token = self._take()
            depth += (token.text == opening) - (token.text == closing)
        return self._text[start : token.start].strip()

    def _parse_expression(self) -> Node:
        condition = self._parse_binary(0)
        if self._language != "c" or not self._accept("?"):
            return condition
        if_true = self._parse_expression()
        self._expect(":")
        return Node("choice", "?", (condition, if_true, self._parse_expression()))

    def _parse_binary(self, weakest: int) -> Node:
        left = self._parse_unary()
        while self._strengths.get(self._next.text, -1) >= weakest:
            operator = self._take().text
            if operator == "as":
                left = Node("cast", self._take_rust_type(), (left,))
                continue
            right = self._parse_binary(self._strengths[operator] + 1)
            kind = {"&&": "logical", "||": "logical", "@": "repeat"}.get(operator, "binary")
            left = Node(kind, operator, (left, right))
        return left

    def _take_rust_type(self) -> str:
        words = [self._take().text]
        while words[-1] in ("*", "&", "const", "mut"):
            words.append(self._take().text)
        return " ".join(words)

    def _parse_unary(self) -> Node:
        if self._next.kind == "operator" and self._next.text in _PREFIXES[self._language]:
            operator = self._take().text
            kind = {"*": "dereference", "&": "address"}.get(operator, "unary")
            return Node(kind, operator, (self._parse_unary(),))
        if self._language == "c":
            if self._accept("sizeof"):
                if name := self._accept_c_type():
                    return Node("size", name)
                return Node("size", "", (self._parse_unary(),))
            if name := self._accept_c_type():
                return Node("cast", name, (self._parse_unary(),))
        return self._parse_suffixes(self._parse_operand())

    def _accept_c_type(self) -> str:
        """Take a type in parentheses, if one is next. A name that is mistaken here is not found later."""
        start = self._position
        if self._accept("("):
            name = self._take_until("(", ")")
            is_before_operand = self._next.kind not in ("operator", "end") or self._next.text in (
                *"(~!",
            )
            if re.fullmatch(r"[\w\s:*]+", name) and (is_before_operand or _is_c_type(name)):
                return name
        self._position = start
        return ""

    def _parse_operand(self) -> Node:
        if self._accept("("):
            inner = self._parse_expression()
            self._expect(")")
            return inner
        if self._next.kind == "operator":
            raise self._unexpected()
        token = self._take()
        if token.text in ("static_cast", "reinterpret_cast") and self._accept("<"):
            return Node("cast", self._take_until("<", ">"), (self._parse_operand(),))
        if token.kind != "name" or not self._accept("("):
            return Node(token.kind, token.text)
        if self._language == "go" and token.text[0] != "$":  # `len` or a conversion
            return Node("call", token.text, self._parse_arguments())
        call = f"{token.text}({self._take_until('(', ')')})"
        # In C it may be a macro, which only the program's symbols reveal.
        return Node("gdb" if token.text[0] == "$" else "call", call)

    def _parse_arguments(self) -> tuple[Node, ...]:
        arguments: list[Node] = []
        while not self._accept(")"):
            if arguments:
                self._expect(",")
            arguments.append(self._parse_expression())
        return tuple(arguments)

    def _parse_suffixes(self, operand: Node) -> Node:
        while self._next.text in (".", "->", "["):
            operator = self._take().text
            if operator == "[":
                operand = self._parse_item(operand)
                continue
            if self._next.kind != "name":
                raise self._unexpected()
            name = self._take().text
            if operator == "->":
                operand = Node("dereference", "*", (operand,))
            if self._accept("("):
                operand = Node("method", name, (operand, *self._parse_arguments()))
            else:
                operand = Node("field", name, (operand,))
        return operand

    def _parse_item(self, owner: Node) -> Node:
        separator = {"go": ":", "rust": ".."}.get(self._language)
        first = Node("number", "0") if self._next.text == separator else self._parse_expression()
        if separator is None or not self._accept(separator):
            self._expect("]")
            return Node("item", "", (owner, first))
        if self._accept("]"):
            return Node("slice", "", (owner, first))
        end = self._parse_expression()
        self._expect("]")
        return Node("slice", "", (owner, first, end))


def _is_c_type(text: str) -> bool:
    return bool(_C_TYPE.fullmatch(text)) and not re.search(r"\*\s*(?!const)\w", text)
