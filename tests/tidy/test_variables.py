"""Nodes inherit the environment of commands and tests, and refuse unknown OTTLA_* variables."""

import re
import subprocess
from pathlib import Path

from ottla.cluster.errors import ConfigurationError
from ottla.cluster.settings.node_config import load

# These files have misspelled names on purpose, or patterns of names.
EXCLUDED = ("tests/cluster/settings", "tests/cluster/security/tls", "tests/mutants/*.toml", "CONTRIBUTING.md")


def test_a_node_knows_every_variable_of_the_repository() -> None:
    command = ["git", "grep", "-ohwE", "OTTLA_[A-Z0-9_]*[A-Z0-9]", "--", *(f":!{path}" for path in EXCLUDED)]
    names = subprocess.run(command, cwd=Path(__file__).parents[2], capture_output=True, text=True, check=True).stdout
    problems = ""
    try:
        load(None, dict.fromkeys(names.split(), "1"), [])
    except ConfigurationError as error:
        problems = str(error)
    unknown = re.findall(r"unknown key (OTTLA_\w+)", problems)
    assert not unknown, "begin a test's variable with OTTLA_TEST_, or list it in cluster/settings/sources.py"
