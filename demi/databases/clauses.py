"""Cut an SQL statement into its clauses, with the tokenizer of sqlglot.

Reports show statements without quotes and with their middle left out, so no parser accepts them.
"""

from __future__ import annotations

from collections.abc import Sequence
from functools import lru_cache
from itertools import pairwise

from demi.databases.statements import with_question_marks

PLACEHOLDER = "?"
_KEYWORDS = frozenset(
    ("select", "update", "insert", "from", "set", "where", "returning", "for", "on")
)


class Clause(tuple[str, ...]):
    """Tokens in lower case. A string keeps its first quote, so that it is not taken for a name."""

    __slots__ = ()

    @property
    def names(self) -> set[str]:
        """The names and keywords."""
        return {token for token in self if token[:1].isalpha() or token[:1] == "_"}

    def has(self, *tokens: str) -> bool:
        """Return whether these tokens follow each other somewhere."""
        return any(self[start : start + len(tokens)] == tokens for start in range(len(self)))


class Clauses:
    """The clauses of a statement. Those of its subqueries are part of the clause that contains them."""

    def __init__(self, tokens: Sequence[str]) -> None:
        self.all = Clause(tokens)
        self.verb = tokens[0] if tokens else ""
        self._clauses: dict[str, list[str]] = {}
        current: list[str] = []
        for token, depth in zip(tokens, _depths(tokens), strict=True):
            if not depth and token in _KEYWORDS and token not in self._clauses:
                current = self._clauses[token] = []
            else:
                current.append(token)

    def __getitem__(self, keyword: str) -> Clause:
        """Return what follows a keyword, which is empty if the statement lacks it."""
        return Clause(self._clauses.get(keyword, ()))

    def assignments(self) -> tuple[set[str], Clause]:
        """Return the columns that SET assigns, and the rest of that clause."""
        tokens = self["set"]
        depths = _depths(tokens)
        targets = {
            index
            for index, (_, following) in enumerate(pairwise(tokens))
            if following == "="
            and not depths[index]
            and (not index or tokens[index - 1] in (",", "."))
        }
        rest = (token for index, token in enumerate(tokens) if index not in targets)
        return {tokens[index] for index in targets}, Clause(rest)


@lru_cache(maxsize=1024)
def read_clauses(sql: str) -> Clauses:
    """Return the clauses of a statement. There are none if it has an unclosed string or comment."""
    import sqlglot
    from sqlglot.errors import TokenError

    try:
        tokens = sqlglot.tokenize(
            with_question_marks(sql), "sqlite"
        )  # It knows all kinds of quotes.
    except TokenError:
        tokens = []
    words = [
        f"'{token.text}" if "STRING" in token.token_type.name else token.text.lower()
        for token in tokens
    ]
    return Clauses(words)


def _depths(tokens: Sequence[str]) -> list[int]:
    """Return within how many parentheses each token lies. A shortened statement may lack some."""
    depths = []
    depth = 0
    for token in tokens:
        depth = max(0, depth + (token == "(") - (token == ")"))
        depths.append(depth)
    return depths
