"""Which stacks the report of a hang shows."""

from demi.console.flaky import _stack_lines
from demi.core.locations import CodePoint


def test_the_projects_stacks_come_before_a_few_of_its_libraries():
    stacks = [
        ("a task", (CodePoint("/p/node_modules/db.js", line, "query"),)) for line in range(1, 9)
    ]
    stacks.append(("a task", (CodePoint("/p/main.js", 4, "save"),)))
    texts = [line.text for line in _stack_lines(stacks, "/p")]
    assert texts[0] == "a task, at main.js:4 in save"
    assert texts[4:] == ["and 5 more stacks, which --json has"]
