"""One text is one moment in all commands, and no command acts on a time that it may have misread."""

import sys
import time
from collections.abc import Iterator

import pytest
import typer
from typer.testing import CliRunner

from ottla.cli import exits
from ottla.cli.main.program import app
from ottla.cli.times import time_ms
from tests.ottla.cli.conftest import Ran

NOON_UTC_MS = 1_700_049_600_000
HOUR_MS = 3_600_000
READERS = ["offsets t -t", "consume t -t", "backup verify --at", "dead-letters list g --since"]
WRITERS = [
    "topics trim t -t",
    "groups reset-offsets g --all-topics --execute --to-datetime",
    "restore --at",
    "dead-letters discard g --since",
    "dead-letters redrive g --since",
]


@pytest.fixture
def west_of_utc() -> Iterator[None]:
    if sys.platform == "win32":
        pytest.skip("Windows cannot change the time zone of a process")
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("TZ", "WEST8")
        time.tzset()
        yield
    time.tzset()


def run(line: str, answer: str = "") -> Ran:
    done = CliRunner().invoke(app, [*line.split(), "--bootstrap", "127.0.0.1:1"], input=answer)
    return Ran(done.exit_code, done.stdout, done.stderr)


@pytest.mark.usefixtures("west_of_utc")
def test_a_time_is_local_unless_it_has_a_zone() -> None:
    assert time_ms("2023-11-15T12:00:00", "-t") == NOON_UTC_MS + 8 * HOUR_MS
    assert time_ms("2023-11-15", "-t") == NOON_UTC_MS - 4 * HOUR_MS
    assert {time_ms(text, "-t") for text in ("2023-11-15T12:00Z", "2023-11-15T13:00+01:00", "1700049600000")} == {
        NOON_UTC_MS
    }


@pytest.mark.parametrize(
    "text",
    ["0", "20231115", "202311151200", "20231115120000", "1700049600", "1700049600.5", "1700049600000000", "9" * 5000],
    ids=lambda text: text[:20],
)
def test_digits_must_be_plausible_milliseconds(text: str) -> None:
    with pytest.raises(typer.BadParameter, match="not a plausible number of milliseconds"):
        time_ms(text, "-t")


@pytest.mark.parametrize("text", ["soon", "-1", "1969-12-31T23:59:59.999Z", "0001-01-01", "²", "2027-01-05+01:00"])
def test_other_texts_are_refused(text: str) -> None:
    with pytest.raises(typer.BadParameter):
        time_ms(text, "-t")


@pytest.mark.parametrize("command", READERS + WRITERS)
def test_every_command_refuses_seconds(command: str) -> None:
    done = run(f"{command} 1700049600")
    assert (done.code, "plausible" in done.err) == (2, True)


@pytest.mark.usefixtures("west_of_utc")
@pytest.mark.parametrize("command", WRITERS)
def test_a_command_that_changes_something_first_prints_the_time(command: str) -> None:
    assert "means 2023-11-15T12:00:00-08:00 (2023-11-15 20:00:00 UTC)" in run(f"{command} 2023-11-15T12:00").err


def test_trim_refuses_the_future() -> None:
    done = run("topics trim t --yes -t 2612-01-01")
    assert (done.code, "is in the future" in done.err) == (2, True)


@pytest.mark.parametrize(("options", "answer"), [("-o latest", "n\n"), ("-t 2023-11-15", "y\n"), ("-o 5 --yes", "")])
def test_trim_asks_first_in_a_terminal(options: str, answer: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(exits, "may_ask", lambda *, yes: not yes)
    said = run(f"topics trim t {options}", answer).err
    assert ("Permanently delete" in said) == bool(answer)
    assert ("127.0.0.1:1" in said) == (answer != "n\n"), "only then does it call the cluster"
