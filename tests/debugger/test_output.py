"""What a debugger in another process prints."""

from __future__ import annotations

import pytest

from demi.cli.commands.debug import _print_now


def test_a_listing_keeps_its_tabs_and_cannot_steer_the_terminal(
    capsys: pytest.CaptureFixture[str],
) -> None:
    _print_now(" 17  ->\tx = 1  # \x1b[2J\n")
    assert capsys.readouterr().out == " 17  ->\tx = 1  # \\x1b[2J\n"
