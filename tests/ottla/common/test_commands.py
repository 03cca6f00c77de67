"""Suggested commands keep a name as one word, whatever it has in it."""

import json
import shlex
import subprocess
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from ottla.common.commands import UNQUOTABLE, command_line

WORDS = {
    "billing": "billing",
    "größe": "größe",
    "my group": '"my group"',
    "it's": '"it\'s"',
    "a&calc": '"a&calc"',
    "*": '"*"',
    "@all": '"@all"',
    "": '""',
    r"C:\My Files\a.toml": r'"C:\My Files\a.toml"',
    "ends with\\": "'ends with\\'",
    "a $(echo b) $ {}": "'a $(echo b) $ {}'",
    'say "hi"!': "'say \"hi\"!'",
    "--all-groups": '-- "--all-groups"',
    "$a&calc": UNQUOTABLE,
    "';$(calc)'": UNQUOTABLE,
    "’;$(calc)’": UNQUOTABLE,
    "`calc`": UNQUOTABLE,
    "a\ncalc": UNQUOTABLE,
}


@pytest.mark.parametrize(("name", "word"), WORDS.items())
def test_a_name_is_quoted_for_all_shells_or_left_out(name, word):
    assert command_line("ottla groups describe {}", name) == f"ottla groups describe {word}"


def test_lists_repeat_their_option_and_a_hyphen_moves_the_arguments_behind_the_options():
    template = "reset {} --topic {} --execute"
    assert command_line(template, "g", ["a", "b"]) == "reset g --topic a --topic b --execute"
    assert command_line(template, "g", []) == "reset g --execute"
    assert command_line(template, "-g", ["-a"]) == 'reset --topic "-a" --execute -- "-g"'


@given(st.text("a -$'\"\\`&;*~#{}\n", max_size=6))
def test_a_name_stays_one_word(name):
    assert shlex.split(command_line("x --group {}", name)) in (["x", "--group", name], ["x", "--group", UNQUOTABLE])


@pytest.mark.needs("node")
def test_the_pages_of_the_console_quote_alike():
    module = (Path(__file__).parents[3] / "cluster/console/static/ui/format.js").read_text(encoding="utf-8")
    source = module[module.index("export function commandLine") :]
    lines = f"{json.dumps(list(WORDS))}.map((name) => commandLine('x {{}}', name))"
    program = f"{source}\nconsole.log(JSON.stringify({lines}))"
    printed = subprocess.check_output(["node", "--input-type=module"], input=program, encoding="utf-8")
    assert json.loads(printed) == [f"x {word}" for word in WORDS.values()]
