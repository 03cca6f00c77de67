"""What commands do to a terminal: names and records of hostile clients, Ctrl-C, and a cluster that is down."""

import asyncio
import io
import subprocess
import sys
from collections.abc import Awaitable, Callable

import pytest

from ottla.cli import exits, reports
from ottla.cli.printing import Printer
from ottla.client.admin import Admin
from ottla.client.channels import CHANNELS
from ottla.client.errors import NoBrokerError
from ottla.client.records import ConsumerRecord
from ottla.simulator.channels import SimChannels
from ottla.simulator.cluster import SimCluster

HOSTILE = "eve\x1b]0;title\x07\x9b2J\r"
ESCAPED = r"eve\x1b]0;title\x07\x9b2J\r"


@pytest.mark.parametrize(
    "show",
    [
        lambda text: reports.print_table(["GROUP"], [[text]]),
        lambda text: reports.print_table(["GROUP"], [[text]], "cut"),
        lambda text: reports.report(False, None, text),
        lambda text: exits.report_error(NoBrokerError(text)),
    ],
    ids=["table", "lines", "report", "error"],
)
def test_control_characters_are_escaped(show: Callable[[str], object], capsys: pytest.CaptureFixture[str]) -> None:
    show(HOSTILE)
    assert ESCAPED in "".join(capsys.readouterr())


def test_a_name_cannot_add_a_row_to_a_table(capsys: pytest.CaptureFixture[str]) -> None:
    reports.print_table(["GROUP"], [["eve\nbilling"]], "cut")
    assert capsys.readouterr().out == "GROUP\neve\\nbilling\n"


@pytest.mark.parametrize(("is_terminal", "expected"), [(True, ESCAPED), (False, HOSTILE)])
def test_records_are_escaped_only_for_a_terminal(
    is_terminal: bool, expected: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(sys.stdout, "isatty", lambda: is_terminal)
    out = io.BytesIO()
    Printer(out, "%v\\n").show([ConsumerRecord("t", 0, 0, 0, None, HOSTILE.encode(), ())])
    assert out.getvalue().decode() == f"{expected}\n"


INTERRUPTED_PROGRAM = """
import atexit, signal, sys, typer
from ottla.__main__ import main

def interrupt(*_):
    signal.raise_signal(signal.SIGINT)

def in_a_class_definition():
    type("Owner", (), {{"field": type("Field", (), {{"__set_name__": interrupt}})()}})

def in_a_destructor():
    type("Garbage", (), {{"__del__": interrupt}})()

def at_a_prompt():
    sys.stdin = type("Input", (), {{"readline": interrupt}})()
    typer.confirm("Continue?")

def at_exit():
    atexit.register(interrupt)

class Importer:
    def find_spec(self, name, *_):
        if name == "{module}":
            {moment}()

sys.meta_path.insert(0, Importer())
sys.argv[1:] = ["groups", "list", "--bootstrap", "127.0.0.1:1"]
main()
"""


@pytest.mark.parametrize(
    ("module", "moment"),
    [
        ("ottla.cli", "in_a_class_definition"),
        *(("ottla.client.admin", name) for name in ("in_a_destructor", "at_a_prompt", "at_exit")),
    ],
)
def test_ctrl_c_ends_a_command_without_a_traceback(module: str, moment: str) -> None:
    program = INTERRUPTED_PROGRAM.format(module=module, moment=moment)
    ended = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, check=False)
    assert (ended.returncode, "Traceback" in ended.stderr) == (130, False), ended.stderr


@pytest.mark.parametrize("method", [Admin.describe_group, Admin.coordinator, Admin.group_offsets])
@pytest.mark.virtual_time
async def test_a_cluster_that_is_down_is_reported_at_once(method: Callable[..., Awaitable[object]]) -> None:
    cluster = SimCluster(1)
    CHANNELS.set(SimChannels(cluster))
    with pytest.raises(NoBrokerError):
        async with asyncio.timeout(0.5):
            await method(Admin(cluster.address(1)), "billing")
