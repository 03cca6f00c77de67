"""Tables for the terminal."""

import sys

import pytest

from ottla.cli import common


def test_text_in_brackets_is_printed(capsys: pytest.CaptureFixture[str]) -> None:
    common.print_table(["WHY"], [["[ssl] no certificate"]])
    assert "[ssl] no certificate" in capsys.readouterr().out


def test_a_terminal_cuts_the_last_column_and_a_pipe_gets_all(
    capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    rows = [[1, "short"], [20, "longer than the terminal is wide"]]
    common.print_lines(["N", "WHY"], rows)
    whole = ["N   WHY", "1   short", "20  longer than the terminal is wide"]
    assert capsys.readouterr().out.splitlines() == whole
    monkeypatch.setattr(sys.stdout, "isatty", lambda: True)
    monkeypatch.setenv("COLUMNS", "12")
    common.print_lines(["N", "WHY"], rows)
    assert capsys.readouterr().out.splitlines() == [*whole[:2], "20  longer …"]
