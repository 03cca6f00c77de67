"""The linearizability checker, against published histories and against a search of all orders."""

import itertools
import random
import tarfile
from collections.abc import Sequence
from pathlib import Path
from typing import Any

import pytest

from ottla.chaos.checkers import linearizability
from ottla.chaos.checkers.linearizability import SearchLimitError, first_nonlinearizable
from ottla.chaos.history import RegisterOp

LINEARIZABLE = {2, 5, 7, 18, 25, 31, 38, 45, 48, 49, 51, 53, 56, 67, 75, 76, 80, 87, 92, 98, 100, 101, 102}
EMPTY = 95


def parse_jepsen_log(text: str) -> list[RegisterOp]:
    """The number of a line serves as its time."""
    invoked, found = dict[str, tuple[int, list[str]]](), []
    for time, line in enumerate(text.splitlines()):
        words: list[Any] = [each.strip(":[]") for each in line.split()[3:]]
        client, status, function, *values = words
        if status == "invoke":
            invoked[client] = time, values
            continue
        start, arguments = invoked.pop(client)
        numbers = [int(each) if each.isdigit() else None for each in (values if function == "read" else arguments)]
        expected = numbers[0] if function == "cas" else None
        found.append(RegisterOp(time, start, client, "r", function, numbers[-1], status, expected))
    assert not invoked
    return found


@pytest.mark.level("ci")
def test_the_verdicts_on_the_published_histories_are_those_of_porcupine() -> None:
    verdicts = {}
    with tarfile.open(Path(__file__).with_name("porcupine") / "etcd.tar.xz") as archive:
        for number in range(103):
            file = archive.extractfile(f"etcd_{number:03}.log")
            verdicts[number] = first_nonlinearizable(parse_jepsen_log(file.read().decode()))
    assert {number for number, stuck in verdicts.items() if stuck is None} == LINEARIZABLE | {EMPTY}


def explains(order: Sequence[RegisterOp]) -> bool:
    value = None
    for index, each in enumerate(order):
        if any(later.status == "ok" and later.time < each.start for later in order[index:]):
            return False
        if each.function == "write" or value == (each.value if each.function == "read" else each.expected):
            value = each.value
        elif each.status == "ok":
            return False
    return True


def test_the_search_agrees_with_trying_all_orders() -> None:
    rng, verdicts = random.Random(0), []
    choice: Any = rng.choice
    for _ in range(300):
        operations = []
        for start in rng.choices(range(8), k=5):
            what = choice(["read", "write", "write", "cas"]), choice([1, 2]), choice(["ok", "ok", "info"])
            operations.append(RegisterOp(start + rng.randrange(4), start, "c", "r", *what, choice([None, 1, 2])))
        verdicts.append(first_nonlinearizable(operations) is None)
        assert verdicts[-1] == any(map(explains, itertools.permutations(operations))), operations
    assert 50 < sum(verdicts) < 250


def test_the_search_is_bounded(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(linearizability, "STATES_MAX", 1000)
    writes = [RegisterOp(1, 0, "c", "r", "write", value, "ok") for value in range(30)]
    with pytest.raises(SearchLimitError):
        first_nonlinearizable([*writes, RegisterOp(3, 2, "c", "r", "read", 99, "ok")])
