"""`demi import`: a recording becomes a trace for the other commands, and a target to begin with."""

from __future__ import annotations

import json

import pytest
from importers.samples import JEPSEN, OTLP

from .conftest import ROOT, Demi


def test_spans_are_imported_viewed_and_made_into_a_target(demi: Demi) -> None:
    demi.write("spans.json", OTLP)
    done = demi.here("--json", "import", "spans.json")
    assert done.code == 0
    assert done.last("import")["events"] == 8
    assert len(done.last("summary")["notes"]) == 2
    assert (
        "POST /charge  shop -> payment  200"
        in demi.here("view", "traces/spans.jsonl", "--calls").out
    )
    refused = demi.here("replay", "traces/spans.jsonl")
    assert refused.code == 2 and "another tool recorded this run" in refused.text


@pytest.mark.slow
def test_a_recording_leads_to_its_bug(demi: Demi) -> None:
    """The recorded `orders` repeats a charge that had failed, so its skeleton does."""
    pytest.importorskip("aiohttp")
    recorded = ROOT / "traces" / "shop" / "double-charge.jsonl.gz"
    assert demi.here("export", recorded, "--to", "otlp", "-o", "spans.jsonl").code == 0
    assert demi.here("init", "--from", "spans.jsonl", "mine.py").code == 0
    ran = demi("fuzz", "mine.py", "--seed", 1, "-n", 40, "-j", 1, "--no-minimize")
    assert ran.code == 1 and "payments got POST /charge 2 times" in ran.text, ran.text
    judged = demi.here("import", "spans.jsonl", "--check", "mine.py", "-o", "judged.jsonl")
    assert judged.code == 1 and "payments got POST /charge 2 times" in judged.text, judged.text


def test_a_recording_is_judged_by_the_properties_of_a_target(demi: Demi) -> None:
    """Somebody bought, and nothing was charged."""
    pytest.importorskip("aiohttp")
    checkout = ROOT / "examples" / "checkout.py"
    done = demi.here("import", ROOT / "examples" / "spans.json", "--check", checkout)
    assert done.code == 1 and "VIOLATED  who_buys_has_paid  (bought and not charged" in done.text
    assert (
        "POST /buy  outside -> shop  VIOLATED"
        in demi.here("view", "traces/spans.jsonl", "--calls").out
    )
    refused = demi.here("import", ROOT / "examples" / "spans.json", "--check", "raft")
    assert refused.code == 2 and "raft defines no property about calls" in refused.text


RULED = """
import demi
async def serve(host): pass
target = demi.services("ruled", {"shop": serve, "ann": None})
@target.input("ann")
async def buy(): pass
"""


def test_properties_read_what_recorded_requests_said(demi: Demi) -> None:
    recorded = ROOT / "traces" / "shop" / "double-charge.jsonl.gz"
    assert demi.here("export", recorded, "--to", "otlp", "-o", "spans.jsonl").code == 0
    rule = """
@target.calls
def charged(calls):
    return f"keys {[one['key'] for one in calls('payments POST /charge')]}"
"""
    demi.write("ruled.py", RULED + rule)
    done = demi.here("import", "spans.jsonl", "--check", "ruled.py")
    assert done.code == 1 and "(keys ['ann-1/0', 'ann-1/1'])" in done.text, done.text


def test_a_recording_that_ends_early_is_not_judged_at_rest(demi: Demi) -> None:
    """It ends with the second charge, so nobody has an answer yet."""
    recorded = ROOT / "traces" / "shop" / "double-charge.jsonl.gz"
    assert demi.here("export", recorded, "--to", "otlp", "-o", "spans.jsonl").code == 0
    demi.write("ruled.py", f"{RULED}\ntarget.check(demi.no_answer_lost())\n")
    done = demi.here("import", "spans.jsonl", "--check", "ruled.py")
    assert done.code == 5 and "cannot be checked: no_answer_lost" in done.text, done.text


@pytest.mark.parametrize("rule", ["conserved(lambda view: 0)", "one_effect('POST /charge')"])
def test_a_property_of_states_is_not_passed_over(demi: Demi, rule: str) -> None:
    demi.write("spans.json", OTLP)
    twin = f"{RULED}\ntarget.check(demi.no_call_cycle())\n"
    demi.write("twin.py", twin)
    demi.write("ruled.py", f"{twin}target.check(demi.{rule})\n")
    assert demi.here("import", "spans.json", "--check", "twin.py").code == 0
    done = demi.here("import", "spans.json", "--check", "ruled.py", "-o", "other.jsonl")
    assert done.code == 5 and "it needs the states" in done.text, done.text


def test_a_property_of_contents_cannot_be_judged_without_them(demi: Demi) -> None:
    """Two requests without a body do not say the same order."""
    demi.write("spans.json", OTLP)
    rule = 'target.check(demi.compensated("GET /left", by=["POST /charge"], key="order"))'
    demi.write("ruled.py", f"{RULED}\n{rule}\n")
    done = demi.here("import", "spans.json", "--check", "ruled.py")
    reason = "the recording does not have the content of POST /charge (outside/1/2)"
    said = " ".join(done.text.split())
    assert done.code == 5 and f"cannot be checked: compensated ({reason})" in said, said
    assert "is broken" not in said


def test_a_history_is_judged_after_its_import(demi: Demi) -> None:
    demi.write("history.edn", JEPSEN)
    assert "demi check-history traces/history.jsonl" in demi.here("import", "history.edn").next
    done = demi.here("check-history", "traces/history.jsonl", "--model", "register")
    assert done.code == 1 and "not linearizable" in done.text


def test_a_model_is_learned_from_spans_and_a_document(demi: Demi) -> None:
    demi.write("spans.json", OTLP)
    responses = {"402": {"description": "no money"}, "never": {}}
    paths = {"/charge": {"post": {"responses": responses}}}
    demi.write("api.json", json.dumps({"openapi": "3.1.0", "paths": paths}))
    done = demi.here("--json", "learn", "spans.json", "api.json", "--service", "payment")
    assert done.code == 0 and done.last("written")["file"] == "payment_model.py"
    assert done.last("summary")["notes"] == [
        "api.json, paths./charge.post.responses.never: is no status"
    ]
    text = (demi.folder / "payment_model.py").read_text("utf-8")
    assert text.endswith("""
@payment.answers("POST /charge")
def post_charge(state, request):
    yield 200, None, state  # seen once, its body is not recorded
    yield 402, None, state  # documented, not seen


# left out: api.json, paths./charge.post.responses.never: is no status
""")
    again = demi.here("learn", "api.json", "--service", "payment")
    assert again.code == 2 and "payment_model.py exists" in again.text
