"""The model checker spin accepts the rules of elections and ISR changes, and finds a violation without any of them."""

import re
import subprocess
from pathlib import Path

import pytest

MODEL = Path(__file__).with_name("replication.pml")

pytestmark = [pytest.mark.level("nightly"), pytest.mark.needs("spin")]


def violation(folder: Path, *options: str) -> str:
    """Search all states of the model. Returns the assertion that fails, or ""."""
    for command in (
        ["spin", *(f"-D{option}" for option in options), "-a", str(MODEL)],
        ["gcc", "-O1", "-DSAFETY", "-DCOLLAPSE", "-DMEMLIM=8192", "-o", "pan", "pan.c"],
    ):
        subprocess.run(command, cwd=folder, check=True, capture_output=True)
    report = subprocess.run(["./pan", "-w26"], cwd=folder, check=True, capture_output=True, text=True).stdout
    if failed := re.search(r"assertion violated.*", report):
        return failed[0]
    assert "errors: 0" in report, report
    assert not re.search("Search not completed|too small", report), report
    return ""


@pytest.mark.parametrize(
    "scenario",
    [
        "OUTAGE",
        "ONE_IN_SYNC",
        "KNOWN_LOSS",
        "FIGURE_8",
        "FIGURE_8+ONE_IN_SYNC",
        "WRONG_EPOCH",
        "WRONG_EPOCH+ONE_IN_SYNC",
        "POWER_CUT",
        "LOWER_MIN",
        "CUT_LEADER",
    ],
)
def test_the_rules_hold(scenario: str, tmp_path: Path) -> None:
    assert violation(tmp_path, *scenario.split("+")) == ""


@pytest.mark.parametrize(
    ("scenario", "rule"),
    [
        ("OUTAGE", "COMPARISON"),
        ("OUTAGE", "MAXIMAL_ISR"),
        ("OUTAGE", "SECOND_WITNESS"),
        ("OUTAGE", "PROCESS_CHECK"),
        ("ONE_IN_SYNC", "ASKING_ALL"),
        ("FIGURE_8+ONE_IN_SYNC", "CONTAINMENT"),
        ("WRONG_EPOCH", "ELIGIBLE_WINNER"),
        ("WRONG_EPOCH+ONE_IN_SYNC", "EPOCH_START"),
        ("POWER_CUT", "JOINT_FENCING"),
        ("KNOWN_LOSS", "LOSS_REPORT"),
        ("LOWER_MIN", "ROLES_FIRST"),
        ("CUT_LEADER", "SILENCE_RULE"),
        ("CUT_LEADER", "HANDOVER"),
        ("CUT_LEADER", "ELIGIBLE_SUCCESSOR"),
    ],
)
def test_each_rule_is_needed(scenario: str, rule: str, tmp_path: Path) -> None:
    assert violation(tmp_path, *scenario.split("+"), f"WITHOUT_{rule}")
