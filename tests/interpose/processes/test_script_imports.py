"""A script's own files come with it into its node's folder, or the error says how to add them."""

import pytest

import demi
from demi.interpose.processes.programs.program import Server
from demi.interpose.processes.programs.script_imports import list_script_files
from demi.interpose.processes.world import ProcessWorld


def write(folder, files):
    for name, text in files.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_text(text)


def start(folder, server):
    """Return the lines that a server prints at its start."""
    world = ProcessWorld({"n1": server}, beside=folder)
    try:
        return world.reset(0).log
    finally:
        world.close()


def test_typescript_brings_its_imports_and_configuration_and_nothing_else(tmp_path):
    needed = {
        "src/main.ts": 'import { a } from "./raft/index.js";\nimport "../shared/setup"; import x from "x"',
        "src/raft/index.ts": "export * from './log';\nconst peers = await import('../peers.json')",
        "src/raft/log.ts": "import type { Node } from '.'; import { main } from '../main'",
        "src/peers.json": "[]",
        "shared/setup.ts": "require('../../outside'); require('../node_modules/x')",
        "tsconfig.json": '{"extends": "./tsconfig.base"} // with a comment',
        "tsconfig.base.json": "{}",
        "package.json": "{}",
    }
    others = ["src/unused.ts", "data.json", "x.ts", "node_modules/x/index.js", "../outside.js"]
    write(tmp_path / "project", needed | dict.fromkeys(others, ""))
    words = ["npx", "tsx", "./src/main.ts", "absent.ts", str(tmp_path / "outside.js")]
    assert sorted(list_script_files(words, tmp_path / "project")) == sorted(needed)


@pytest.mark.needs("ptrace", "node")
@pytest.mark.slow
def test_a_module_of_node_starts_with_its_imports(tmp_path):
    files = {
        "package.json": '{"type": "module"}',
        "src/main.js": "import word from './word.js'; console.log(word); setInterval(() => {}, 1e4)",
        "src/word.js": "export default 'imported'",
    }
    write(tmp_path, files)
    assert start(tmp_path, Server("node src/main.js")) == ("imported",)


@pytest.mark.needs("ptrace")
@pytest.mark.slow
@pytest.mark.parametrize(
    ("command", "source"),
    [
        ("python -S main.py", "open('peers.json'); print('read', flush=True); input()"),
        pytest.param(
            "node main.js",
            "require('fs').readFileSync('peers.json'); console.log('read'); setInterval(() => {}, 1e4)",
            marks=pytest.mark.needs("node"),
        ),
        pytest.param(
            "node main.js",
            "require(__dirname + '/peers'); console.log('read'); setInterval(() => {}, 1e4)",
            marks=pytest.mark.needs("node"),
        ),
    ],
    ids=["python", "node", "computed import"],
)
def test_the_remedy_for_a_file_that_was_not_copied_works(tmp_path, command, source):
    write(tmp_path, {command.split()[-1]: source, "peers.json": "[]"})
    with pytest.raises(demi.TargetError, match="while starting") as raised:
        start(tmp_path, Server(command))
    assert 'folder="."' in raised.value.remedy
    assert start(tmp_path, Server(command, folder=".")) == ("read",)


@pytest.mark.needs("ptrace")
@pytest.mark.slow
def test_a_file_that_does_not_exist_is_not_said_to_need_copying(tmp_path):
    write(tmp_path, {"main.py": "open('peers.json')"})
    with pytest.raises(demi.TargetError, match="while starting") as raised:
        start(tmp_path, Server("python -S main.py"))
    assert "folder=" not in raised.value.remedy
