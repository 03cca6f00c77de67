"""Tables for the terminal."""

import sys

import pytest

from ottla.cli.reports import print_table

WHOLE = ["N   WHY", "-   [ssl] x", "20  longer than this"]


@pytest.mark.parametrize(
    ("overflow", "last_row"),
    [("keep", WHOLE[2:]), ("cut", ["20  longer t…"]), ("fold", ["20  longer", "    than this"])],
)
def test_only_a_terminal_cuts_or_folds_rows(overflow, last_row, capsys, monkeypatch):
    rows = [[None, "[ssl] x"], [20, "longer than this"]]
    monkeypatch.setenv("COLUMNS", "13")
    monkeypatch.setenv("TTY_COMPATIBLE", "0")
    print_table(["N", "WHY"], rows, overflow)
    assert capsys.readouterr().out.splitlines() == WHOLE
    monkeypatch.setattr(sys.stdout, "isatty", lambda: True)
    print_table(["N", "WHY"], rows, overflow)
    assert [line.rstrip() for line in capsys.readouterr().out.splitlines()] == WHOLE[:2] + last_row
