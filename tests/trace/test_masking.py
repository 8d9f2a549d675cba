"""A secret is masked even if only one part of a trace has it."""

from dataclasses import replace
from pathlib import Path

import pytest

from demi.console.messages import violation_message
from demi.trace.codec import load
from demi.trace.masking import mask_trace

TRACE = Path(__file__).parents[2] / "traces" / "pysyncobj" / "84.min.jsonl"
TEXT = "cannot reach postgres://ann:hunter22@db/shop"
MASKED = TEXT.replace("hunter22", "***")


def trace_with(part, **fields):
    trace = load(TRACE)
    return replace(trace, **{part: replace(getattr(trace, part), **fields)})


@pytest.mark.parametrize(
    ("part", "fields"),
    [
        ("header", {"original": TEXT}),
        ("header", {"boot": {"state": {"n0": {"error": TEXT}}}}),
        ("footer", {"extra": {"log": [TEXT]}}),
    ],
)
def test_a_secret_outside_the_events_is_masked(part, fields):
    assert MASKED in repr(getattr(mask_trace(trace_with(part, **fields)), part))


def test_a_report_masks_the_violation_before_minimizing():
    trace = trace_with("header", original=TEXT)
    message = violation_message(trace, trace.violation)
    assert message.data["original"] == MASKED
    assert "hunter22" not in repr(message)
