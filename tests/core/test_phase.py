"""The phase that a progress line shows."""

from demi.core.phase import STARTING, current_phase, in_phase, note_costs, set_phase


def test_a_start_shows_its_own_costs_and_not_those_of_the_previous_run():
    set_phase("")
    note_costs(81, "client", 1)
    with in_phase(STARTING):
        assert current_phase() == "starting"
        note_costs(2, "n1", 3)
        set_phase(f"{STARTING}; no leader")
        assert current_phase() == "starting, 2 s simulated, n1 used 3 s of CPU; no leader"
        note_costs(2, "n1", 0.4)
        assert current_phase() == "starting, 2 s simulated; no leader"
