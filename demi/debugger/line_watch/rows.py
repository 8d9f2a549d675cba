"""Fold the hits of a replay into rows."""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass
from itertools import groupby

from demi.debugger.line_watch.question import Hit, HitLog


@dataclass
class Row:
    """Some lines that have run with the same values, `count` times from its first hit on."""

    hit: Hit
    lines: tuple[int, ...]
    count: int = 1

    @property
    def content(self) -> tuple[object, ...]:
        return self.lines, self.hit.values, self.hit.digests, self.hit.stack, self.hit.instance


def fold(log: HitLog, breaks: Sequence[int]) -> list[Row]:
    """Return the rows in the order of the run. Nothing is folded across the sorted steps of `breaks`.

    A pass through the lines is only counted if it equals the previous one of its node, so that each change
    of a value shows. Without values, it may equal any earlier one.
    """
    rows: list[Row] = []
    earlier: dict[tuple[object, ...], list[Row]] = {}
    for hits in _split_passes(log):
        own = [
            Row(same[0], (*dict.fromkeys(hit.line for hit in same if hit.line),))
            for same in (
                [*group] for _, group in groupby(hits, lambda hit: (hit.values, hit.digests))
            )
        ]
        content = [row.content for row in own]
        key = (hits[0].node, bisect_right(breaks, hits[0].step))
        known = (*key,) if log.question.expressions else (*key, *content)
        if [row.content for row in earlier.get(known, ())] == content:
            for row in earlier[known]:
                row.count += 1
        else:
            earlier[known] = own
            rows += own
    return rows


def _split_passes(log: HitLog) -> Iterator[list[Hit]]:
    """Yield the hits that a thread makes in one step, until it is back at the first of their lines."""
    is_path = len(log.code_lines) > 1 and not log.question.follows_writes
    for _, group in groupby(log.hits, lambda hit: (hit.step, hit.node, hit.thread)):
        hits: list[Hit] = []
        for hit in group:
            if hits and (not is_path or hit.line == hits[0].line != hits[-1].line):
                yield hits
                hits = []
            hits.append(hit)
        yield hits


def format_lines(lines: Sequence[int], code_lines: Collection[int]) -> str:
    """Join lines, with `10-14` for three or more that leave out no line with code."""
    ranks = {line: rank for rank, line in enumerate(sorted({*code_lines, *lines}))}
    words: list[str] = []
    for _, group in groupby(enumerate(lines), lambda pair: ranks[pair[1]] - pair[0]):
        run = [line for _, line in group]
        words += [f"{run[0]}-{run[-1]}"] if len(run) > 2 else map(str, run)
    return " ".join(words)
