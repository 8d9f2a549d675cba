"""A refusal whose cause cannot be seen names that character, and one with a visible cause names none."""

import pytest

TOML = 'steps = 20\n{start}[servers.a]\ncommand{space}= "sleep 5"\nrestart = "always{end}"\n'
COMPOSE = "services:\n  a:\n    image:{space}redis\n    restart: always\n{start}x-demi: {{}}\n"
HISTORY = (
    '{{"process":{space}1, "type": "invoke", "f": "read"}}\n'
    '{start}{{"process": 1, "type": "ok{end}", "f": "read"}}\n'
)
SETTINGS = "[tool.demi]\nruns{space}= 5\n"
TOPOLOGY = '{{"switches":{space}["s1"]}}'
CAUSES = {
    "space": ("\xa0", "no-break space (U+00A0)"),
    "start": ("\ufeff", "byte-order mark (U+FEFF)"),
    "end": ("\u200b", "zero width space (U+200B)"),
}
FILES = {
    "t.toml": (TOML, "targets t.toml"),
    "compose.yaml": (COMPOSE, "targets compose.yaml"),
    "h.jsonl": (HISTORY, "check-history h.jsonl"),
    "pyproject.toml": (SETTINGS, "fuzz raft"),
    "net.json": (TOPOLOGY, "run sdn --topology net.json"),
}
CASES = [(name, place) for name in FILES for place in CAUSES if f"{{{place}}}" in FILES[name][0]]


def refuse(demi, name, place, character):
    template, command = FILES[name]
    demi.write(name, template.format(**{"space": " ", "start": "", "end": "", place: character}))
    done = demi(*command.split())
    assert done.code == 2 and name in done.err
    return " ".join(done.err.split())


@pytest.mark.slow_after(2)
@pytest.mark.parametrize(("name", "place"), CASES)
def test_a_refusal_names_an_invisible_character(demi, name, place):
    character, described = CAUSES[place]
    assert refuse(demi, name, place, character).count(described) == 1
    assert "invisible" not in refuse(demi, name, place, "!")
