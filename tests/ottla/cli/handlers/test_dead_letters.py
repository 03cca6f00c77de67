"""`ottla dead-letters` finds, edits, redrives and discards dead letters."""

import asyncio
import json
import os
import subprocess
import sys
from types import SimpleNamespace

import msgspec
import pytest

from ottla.app.app import App
from ottla.cli import exits
from ottla.cli.handlers.dead_letters_output import shown
from ottla.retries.core.policy import Retry
from ottla.test_cluster.cluster import Cluster
from tests.ottla.cli.conftest import Ottla
from tests.support.timeouts import LIMIT_S


class Order(msgspec.Struct):
    """A handler's input."""

    amount: int


class Billing:
    """An app that sends orders without an amount to the dead letters, and records the amounts that it has handled."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self.topic, self.group = cluster.topic(), cluster.group()
        self.handled: list[int] = []
        self.app = App(self.group, bootstrap=cluster.grpc)
        self.app.listen(self.topic, retry=Retry(non_retryable=LookupError, outage_timeout="0s"))(self.charge)

    def charge(self, order: Order) -> None:
        """Raises LookupError if the amount is not positive."""
        if order.amount <= 0:
            raise LookupError(f"no amount [{order.amount}]")
        self.handled.append(order.amount)

    def serve(self, orders: int, dead_letters: int) -> None:
        """Run the app until the totals of handled orders and of dead letters reach these numbers."""
        topic = f"{self.group}.dead-letters"

        async def work() -> None:
            async with self.app:
                await self._cluster.until(lambda: len(self.handled) >= orders, timeout=LIMIT_S)
                await asyncio.to_thread(self._cluster.read, topic, dead_letters, timeout=LIMIT_S)

        asyncio.run(work())


@pytest.fixture
def billing(ottla_cluster: Cluster) -> Billing:
    """An app with three dead letters: two for ann, and one for ben that is not a valid order."""
    made = Billing(ottla_cluster)
    ottla_cluster.send(made.topic, [("ann", {"amount": amount}) for amount in (0, -1, 5)])
    made.serve(1, 2)
    # Keys do not wait for each other: if sent with ann's records, ben's could become the first dead letter.
    ottla_cluster.send(made.topic, [("ben", b"\xff\x00")])
    made.serve(1, 3)
    return made


def numbers(ottla: Ottla, line: str) -> list[int]:
    """Return the numbers of the dead letters that `dead-letters list` shows."""
    return [each["number"] for each in ottla(f"dead-letters list {line} --json").facts]


def test_dead_letters_can_be_listed_and_filtered(ottla: Ottla, billing: Billing) -> None:
    group = billing.group
    assert numbers(ottla, group) == [0, 1, 2]
    assert numbers(ottla, f"{group} --key ann") == [0, 1]
    assert numbers(ottla, f"{group} --exception LookupError --topic {billing.topic}") == [0, 1]
    assert numbers(ottla, f"{group} --since 2h") == [0, 1, 2]
    assert numbers(ottla, f"{group} --since 2100-01-01") == []
    heading, first, *_ = ottla(f"dead-letters list {group}").out.splitlines()
    assert heading.split()[0] == "NUMBER"
    assert first.split()[-4:] == ["LookupError", "no", "amount", "[0]"]
    unknown = ottla("dead-letters list nobody")
    assert (unknown.code, "no ottla.App has run with group nobody" in unknown.err) == (1, True)


def test_a_dead_letter_is_shown_with_its_record_and_trace(ottla: Ottla, billing: Billing) -> None:
    said = ottla(f"dead-letters show {billing.group} 1").out
    assert f"{billing.topic}-0@1, key ann" in said
    assert 'raise LookupError(f"no amount [{order.amount}]")' in said
    assert said.endswith('{\n  "amount": -1\n}\n')
    facts = ottla(f"dead-letters show {billing.group} 2 --json").facts
    assert (facts["key"], facts["value"]) == ("ben", {"base64": "/wA="})


def test_a_dead_letter_can_be_edited_and_redriven(
    ottla: Ottla, billing: Billing, monkeypatch: pytest.MonkeyPatch
) -> None:
    group = billing.group
    monkeypatch.setenv("EDITOR", "sed -i s/-1/7/")
    assert "was changed" in ottla(f"dead-letters edit {group} 1").out
    assert "was not changed" in ottla(f"dead-letters edit {group} 1").out
    assert ottla(f"dead-letters edit {group} 0 --value", '{"amount": 6}').code == 0
    assert "was not changed" in ottla(f"dead-letters edit {group} 0").out
    refused = ottla(f"dead-letters redrive {group} --key ann")
    assert (refused.code, "2 dead letters" in refused.err) == (1, True)
    assert ottla(f"dead-letters redrive {group} --key ann --yes --json").facts == {"redriven": 2}
    assert "was already redriven" in ottla(f"dead-letters redrive {group} 0").err
    billing.serve(3, 3)
    assert billing.handled == [5, 6, 7]
    assert numbers(ottla, group) == [2]


def test_a_reset_counts_the_jobs_and_a_replay_runs_dead_letters_again(ottla, billing, ottla_cluster):
    ottla_cluster.send(billing.topic, [("cy", {"amount": 1})])
    reset = f"groups reset-offsets {billing.group} --topic {billing.topic}"
    replay, skip = ottla(f"{reset} --to-earliest"), ottla(f"{reset} --to-latest")
    assert "skips 0 unfinished jobs, and repeats 4 finished jobs. 0 retries remain." in replay.out
    assert ("Dead letters stay" in replay.err, "Dead letters stay" in skip.err) == (True, False)
    moves = ottla(f"{reset} --to-latest --execute --json").facts
    assert [sum(move[name] for move in moves) for name in ("skipped", "repeated", "retries")] == [1, 0, 0]


def test_a_terminal_asks_before_even_one_is_discarded(ottla, billing, monkeypatch):
    monkeypatch.setattr(exits, "sys", SimpleNamespace(stdin=SimpleNamespace(isatty=lambda: True)))
    asked = ottla(f"dead-letters discard {billing.group} 2", stdin="n\n")
    assert (asked.code, "will be discarded" in asked.err, numbers(ottla, billing.group)) == (1, True, [0, 1, 2])


def test_a_dead_letter_can_be_discarded(ottla: Ottla, billing: Billing) -> None:
    group = billing.group
    assert ottla(f"dead-letters discard {group} 2").out.startswith("1 dead letter ")
    assert numbers(ottla, group) == [0, 1]
    states = [each["status"] for each in ottla(f"dead-letters list {group} --all --json").facts]
    assert states == ["waiting", "waiting", "discarded"]


@pytest.mark.level("nightly")
def test_dead_letters_are_redriven_until_the_program_stops(ottla_cluster: Cluster, billing: Billing) -> None:
    redriving = subprocess.Popen(
        [sys.executable, "-m", "ottla", "dead-letters", "redrive", billing.group, "--every", "1s"],
        env={**os.environ, "OTTLA_BOOTSTRAP": ottla_cluster.grpc},
    )
    try:
        # Each dead letter is redriven, fails again and gets a new number, between two decisions about it.
        billing.serve(1, 12)
    finally:
        redriving.terminate()
    assert redriving.wait(LIMIT_S) == 0


@pytest.mark.parametrize(
    "line",
    [
        "redrive billing 1 --key ann",
        "redrive billing 1 --every 10m",
        "redrive billing --every soon",
        "redrive billing --every 0s",
        "list billing --since yesterday",
        "edit billing 1 --value 3 --value-file pyproject.toml",
    ],
)
def test_wrong_usage_exits_with_2_and_a_message(ottla: Ottla, line: str) -> None:
    done = ottla(f"dead-letters {line}")
    assert (done.code, "Invalid value" in done.err) == (2, True)


def test_values_are_shown_in_readable_form() -> None:
    assert shown(b'{"a":[1]}') == json.dumps({"a": [1]}, indent=2)
    assert shown("grün\n".encode()) == "grün\n"
    assert shown(b"\x00Az") == f"00000000  00 41 7a{' ' * 39}  .Az"
    assert shown(b"\x1b[2J").startswith("00000000  1b 5b")
    assert shown(bytes(5000)).endswith("... 904 more bytes; --json shows all")
    assert shown(None) == "(no value: a tombstone)"
