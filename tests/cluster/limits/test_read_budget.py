"""The budget for connections without a login limits floods, and lets valid clients through."""

from collections import Counter

import pytest

from ottla.cluster.limits.read_budget import (
    BURST_BYTES,
    FIRST_BYTES,
    FIRST_BYTES_PER_S,
    LATER_BYTES_PER_S,
    TURN_INTERVAL_S,
    ReadBudget,
)

MUCH, HEALTH_CHECK, TOKEN = 1 << 20, 400, 15_000
BYTES_PER_S = FIRST_BYTES_PER_S + LATER_BYTES_PER_S
FLOODS = pytest.mark.parametrize(("addresses", "reconnects"), [(1, False), (1, True), (50, False), (50, True)])


class Listener:
    """Its flood has 50 connections, from the addresses "0", "1" and so on."""

    def __init__(self, addresses: int = 0, reconnects: bool = False) -> None:
        self.budget = ReadBudget[str]()
        self.passed = Counter[str]()
        self.now_s = 0.0
        self._addresses, self._reconnects, self._opened = addresses, reconnects, 0
        for _ in range(50 if addresses else 0):
            self._open_flooding_connection()

    def _open_flooding_connection(self) -> None:
        self.budget.forget_connection(f"flood {self._opened - 50}")
        self.receive(f"flood {self._opened}", MUCH, str(self._opened % self._addresses))
        self._opened += 1

    def receive(self, connection: str, count: int, address: str = "0") -> None:
        self.passed[connection] += self.budget.request_bytes(connection, address, count, self.now_s)

    def run_for(self, seconds: float, interval_s: float = TURN_INTERVAL_S) -> None:
        for _ in range(round(seconds / interval_s)):
            self.now_s += interval_s
            if self._reconnects:
                self._open_flooding_connection()
            for connection, count in self.budget.grant_turns(self.now_s):
                self.passed[connection] += count


@FLOODS
def test_neither_reconnecting_nor_more_addresses_renew_the_budget(addresses: int, reconnects: bool) -> None:
    listener = Listener(addresses, reconnects)
    listener.run_for(12)
    assert 2 * BURST_BYTES < listener.passed.total() <= 2 * BURST_BYTES + 12 * BYTES_PER_S


def test_a_busy_node_gives_a_flood_less() -> None:
    listener = Listener(1, reconnects=True)
    listener.run_for(10, 10 * TURN_INTERVAL_S)
    assert listener.passed.total() <= 2 * BURST_BYTES + BYTES_PER_S


@FLOODS
@pytest.mark.parametrize(
    ("sent", "needed", "within_s"),
    [(HEALTH_CHECK, HEALTH_CHECK, 0.1), (MUCH, FIRST_BYTES, 1.5), (TOKEN, TOKEN, 6)],
    ids=["health check", "password and first burst", "long token"],
)
def test_valid_clients_get_through_a_flood_even_from_its_only_address(
    addresses: int, reconnects: bool, sent: int, needed: int, within_s: float
) -> None:
    listener = Listener(addresses, reconnects)
    listener.run_for(0.5)
    listener.receive("valid", sent, "0" if addresses == 1 else "other")
    listener.run_for(within_s)
    assert listener.passed["valid"] >= needed


def test_without_a_flood_neither_logins_nor_health_checks_wait() -> None:
    listener = Listener()
    for number in range(1000):
        listener.now_s += 0.1
        listener.receive(client := f"client {number}", MUCH)
        listener.receive(check := f"check {number}", HEALTH_CHECK)
        assert listener.passed[client] >= TOKEN
        assert listener.passed[check] == HEALTH_CHECK
        listener.budget.note_login(client)
        listener.budget.forget_connection(check)
        assert not listener.budget.has_waiting


def test_many_clients_with_long_tokens_log_in_although_they_connect_at_once() -> None:
    listener, clients = Listener(), {str(number) for number in range(200)}
    for client in sorted(clients):
        listener.receive(client, MUCH, address=client)
    while clients and listener.now_s < 5:
        listener.run_for(TURN_INTERVAL_S)
        for client in [client for client in clients if listener.passed[client] >= TOKEN]:
            listener.budget.note_login(client)
            clients.remove(client)
    assert not clients


def test_health_checks_pass_addresses_that_reconnect_faster_than_they_get_turns() -> None:
    listener, preface = Listener(), 42
    for step in range(1000):
        for number in range(5 * step, 5 * step + 5):
            listener.budget.forget_connection(f"flood {number - 50}")
            listener.receive(f"flood {number}", preface, str(number % 50))
            listener.receive(f"flood {number}", FIRST_BYTES, str(number % 50))
        if step % 50 == 0:
            listener.receive(f"check {step}", HEALTH_CHECK, "other")
        listener.run_for(TURN_INTERVAL_S)
        if step % 50 == 25:
            assert listener.passed[f"check {step - 25}"] == HEALTH_CHECK
