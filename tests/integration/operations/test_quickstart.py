"""Follows docs/start/quickstart.md in a clone as Git for Windows makes it."""

import os
import re
from pathlib import Path

import pytest

from tests.integration.operations.quickstart import STEPS, follow_quickstart
from tests.support.examples import example, examples
from tests.support.tracked import copy_tracked

OWNER = 1234


def test_the_readme_has_the_commands_of_this_page_and_of_the_grpc_guide() -> None:
    assert "".join(examples("readme/compose/")).splitlines() == [command for command, _ in STEPS]
    assert example("readme/grpcurl") == "".join(examples("grpc/grpcurl/"))


def test_the_commands_mean_the_same_in_powershell() -> None:
    assert [command for command, _ in STEPS if not re.fullmatch(r"docker compose [\w ./:-]+", command)] == []


@pytest.mark.level("nightly")
@pytest.mark.needs("docker", "compose-v2")
def test_the_page_leads_to_a_chaos_report(tmp_path: Path) -> None:
    clone = tmp_path / "ottla"
    copy_tracked(clone, symlinks=False)
    if os.geteuid() == 0:
        os.chown(clone, OWNER, OWNER)
    follow_quickstart(clone)
    assert (clone / "chaos-report/report.html").stat().st_uid == clone.stat().st_uid
