"""What demi says about drawn Raft stores is compared with what is known about them."""

import pytest
from small_cluster import ENVIRONMENT, SmallCluster

from demi.trace.codec import load
from tests.verdicts import drawn_stores
from tests.verdicts.story_truth import Truth, check_story

pytestmark = [pytest.mark.needs("ptrace", "cc"), pytest.mark.slow]

SEARCH = "fuzz target.py -j 1 --no-minimize --no-coverage --steps 900"
SURE_SEED = 400
"""Its store forgets its log at each restart, which the first restart of a chain shows."""
_OF_LOST_DATA = {"durability", "power_loss", "fresh_reads", "right_results", "replicas_agree"}
BREAKABLE_ROWS = {
    "skips_replay": {*_OF_LOST_DATA, "same_state"},
    "deposed_wedges": {"majority", "recovery"},
    "early_answer": {"durability", "power_loss", "fresh_reads", "right_results"},
    "keeps_conflict": {*_OF_LOST_DATA, "same_state"},
    "leader_reads_locally": {"fresh_reads"},
}
SCENARIO = """
@target.scenario
def busy(run):
    yield demi.crash(run.leader())
    yield run.step("votes", within=8)
"""


def make(folder, store, defect=""):
    cluster = SmallCluster(folder)
    drawn_stores.build(folder, store, defect)
    return cluster


def find(cluster, runs, seed):
    """Search a broken store. A miss is no false statement, and how often one occurs is for the benchmarks."""
    code = cluster.demi(f"{SEARCH} -n {runs} --seed {seed}")
    if code in (0, 5) and seed != SURE_SEED:
        pytest.skip("the search has missed the defect")
    assert code == 1


def list_broken_rows(cluster):
    rows = cluster.last("summary")["guarantees"]
    print(
        *(f"{row['name']}: {row['state']} {row['runs']} {row['reason']}" for row in rows), sep="\n"
    )
    return {row["name"] for row in rows if row["state"] not in ("held", "not tested")}


def choose_defect(seed):
    return [*drawn_stores.DEFECTS][seed % len(drawn_stores.DEFECTS)]


@pytest.mark.always
@pytest.mark.parametrize("seed", [SURE_SEED, 204, 201, 202, 203, 205])
@pytest.mark.soak_after(1)
def test_no_sentence_in_the_story_of_a_chain_is_false(seed, tmp_path, monkeypatch):
    monkeypatch.setitem(ENVIRONMENT, "DEMI_TACTICS", "chain")
    defect = choose_defect(seed)
    cluster = make(
        tmp_path, drawn_stores.draw(seed, defect) | {"BOOT": 0, "WORK": 0, "servers": 3}, defect
    )
    find(cluster, 12, seed)
    trace = load(tmp_path / cluster.last("violation")["saved"])
    sentences, false = check_story(trace)
    assert false == []
    sendings = [text for text in sentences if " sends to " in text or " answers " in text]
    assert sendings
    # The checks notice a guess, and a message that was not sent.
    truth = Truth(trace)
    for step in range(1, len(trace) + 1):
        assert not truth.is_true(step, "n1 answers n2: never sent")
        assert trace.entries[step - 1].is_external or not truth.is_true(step, "n1 votes for n2")


@pytest.mark.parametrize("logging", [0, 1])
def test_a_scenario_sees_an_election_while_the_clients_work(logging, tmp_path):
    cluster = make(tmp_path, drawn_stores.PLAIN | {"LOGGING": logging, "BEAT": 150})
    with open(tmp_path / "target.py", "a") as file:
        file.write(SCENARIO)
    assert cluster.demi("fuzz target.py --scenario busy -j 1 -n 1 --seed 1 --no-coverage") == 0


@pytest.mark.parametrize("limit", ["KEYS", "CONNECTIONS"])
def test_a_store_without_room_for_the_writes_of_a_relay_does_not_stand_still(
    limit, tmp_path, monkeypatch
):
    monkeypatch.setitem(ENVIRONMENT, "DEMI_TACTICS", "relay")
    cluster = make(tmp_path, drawn_stores.PLAIN | {limit: drawn_stores.HARSH[limit]})
    assert cluster.demi(f"{SEARCH} -n 1 --seed 1") == 0
    assert list_broken_rows(cluster) == set()


@pytest.mark.soak
@pytest.mark.parametrize("seed", [*range(1, 13), *range(1001, 1009)])
def test_a_correct_store_passes(seed, tmp_path):
    cluster = make(tmp_path, drawn_stores.draw(seed))
    assert cluster.demi(f"{SEARCH} -n 4 --seed {100 * seed}") == 0
    assert list_broken_rows(cluster) == set()


@pytest.mark.soak
@pytest.mark.parametrize("seed", range(601, 611))
def test_a_defect_breaks_only_the_rows_that_it_can(seed, tmp_path):
    defect = choose_defect(seed)
    cluster = make(tmp_path, drawn_stores.draw(seed, defect), defect)
    code = cluster.demi(f"{SEARCH} --each -n 4 --seed {100 * seed}")
    broken = list_broken_rows(cluster)
    assert broken <= BREAKABLE_ROWS[defect]
    assert broken or code != 1


@pytest.mark.soak
@pytest.mark.parametrize("seed", range(101, 111))
def test_a_finding_replays_shrinks_and_outlasts_a_harmless_edit(seed, tmp_path):
    defect = choose_defect(seed)
    store = drawn_stores.draw(seed, defect)
    cluster = make(tmp_path, store, defect)
    find(cluster, 12, 100 * seed)
    assert cluster.demi("minimize 1 -j 1 -o small.jsonl") == 0
    assert check_story(load(tmp_path / "small.jsonl"))[1] == []
    assert cluster.demi("replay 1") == 1
    drawn_stores.build(tmp_path, store | {"BEAT": store["BEAT"] * 9 // 8}, defect)
    assert cluster.demi("again 1 -j 1") == 1
