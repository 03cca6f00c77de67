"""The queue of unary calls: its bounds, its turns, and its reservations."""

import math
from collections import Counter, deque

import pytest
from hypothesis import given
from hypothesis import strategies as st

from ottla.cluster.grpc_transport.call_memory import CALL_BYTES
from ottla.cluster.limits.call_queue import MAX_RESERVED_BYTES, RESERVATION_S, CallQueue, Origin, RefusalReason
from ottla.cluster.listeners.grpc.admission import max_queued_calls
from ottla.cluster.settings.memory_shares import divide_memory

Call = tuple[str, int]
"""The connection, as USER or USER@PORT, or without a login as HOST:PORT, and a number."""
BUDGET_BYTES = 32 << 20
LARGE_CALLS = BUDGET_BYTES // MAX_RESERVED_BYTES
LARGE_OF_ONE_CLIENT = 24


def origin_of(connection: str) -> Origin:
    owner = connection.partition("@")[0]
    return Origin(owner.partition(":")[0], connection, owner)


class Queue(CallQueue[Call]):
    """Reports the calls that were admitted on arrival together with the next ones."""

    on_arrival = ()

    def add_call(self, call, *details):
        if super().add_call(call, *details):
            self.on_arrival += (call,)

    def admit_calls(self, now_s):
        return [*vars(self).pop("on_arrival", ()), *super().admit_calls(now_s)]


def add_call(queue, call, now_s=0.0, timeout_s=math.inf, size=MAX_RESERVED_BYTES):
    if queue.find_refusal(origin := origin_of(call[0]), timeout_s / 4) is not None:
        return False
    queue.add_call(call, origin, size, now_s, now_s + timeout_s)
    return True


def add_calls(queue, connection, count, size=MAX_RESERVED_BYTES):
    return sum(add_call(queue, (connection, number), size=size) for number in range(count))


def test_a_flood_leaves_room_for_the_next_client() -> None:
    queue = Queue(1000, BUDGET_BYTES)
    add_calls(queue, "flood", 500)
    assert queue.admit_calls(0) == [("flood", number) for number in range(LARGE_OF_ONE_CLIENT)]
    add_calls(queue, "other", 1)
    assert queue.admit_calls(0) == [("other", 0)]


def test_clients_take_turns() -> None:
    queue = Queue(10_000, BUDGET_BYTES)
    clients = [str(number) for number in range(2 * LARGE_CALLS)]
    for client in clients:
        add_calls(queue, client, 1000 if client == "0" else 5)
    for call in queue.admit_calls(0):
        queue.remove_call(call)
        add_call(queue, (call[0], -1 - call[1]))
    served = Counter[str]()
    for _ in range(6):
        admitted = queue.admit_calls(0)
        served.update(client for client, _ in admitted)
        for call in admitted:
            queue.remove_call(call)
    assert served == dict.fromkeys(clients, 3)


def test_a_full_queue_refuses_only_the_clients_that_have_filled_it() -> None:
    queue = Queue(100, BUDGET_BYTES)
    assert add_calls(queue, "flood", 500) == 100
    assert add_calls(queue, "second flood", 500) == 13
    assert queue.find_refusal(origin_of("flood"), math.inf) is RefusalReason.FULL
    assert add_calls(queue, "other", 5) == 5
    assert sum(add_calls(queue, f"new {number}", 1) for number in range(100)) == 82


@pytest.mark.parametrize(("first", "second", "admitted"), [("anna@1", "anna@2", 0), ("host:1", "host:2", 5)])
def test_a_share_of_a_full_queue_belongs_to_a_user_or_else_to_a_connection(first, second, admitted):
    queue = Queue(100, BUDGET_BYTES)
    assert (add_calls(queue, first, 500), add_calls(queue, second, 5)) == (100, admitted)


def test_without_logins_hosts_take_turns_and_then_their_connections():
    queue = Queue(10_000, BUDGET_BYTES)
    for number in range(LARGE_CALLS):
        add_call(queue, (str(number), 0))
    call, served = queue.admit_calls(0)[0], Counter()
    for connection, count in {"a:1": 1000, "a:2": 10, "a:3": 10, "b:1": 100}.items():
        add_calls(queue, connection, count)
    for _ in range(24):
        queue.remove_call(call)
        (call,) = queue.admit_calls(0)
        served[call[0]] += 1
    assert served == {"a:1": 4, "a:2": 4, "a:3": 4, "b:1": 12}


def test_a_long_wait_refuses_only_the_connection_that_has_caused_it():
    queue = Queue(10_000, BUDGET_BYTES)
    add_calls(queue, "host:flood", 500)
    add_calls(queue, "host:modest", 1)
    queue.admit_calls(0)
    assert ("host:modest", 0) in queue.admit_calls(RESERVATION_S)
    refusals = [queue.find_refusal(origin_of(f"host:{port}"), RESERVATION_S / 2) for port in ("flood", "modest", "new")]
    assert refusals == [RefusalReason.DEADLINE, None, None]


@pytest.mark.parametrize(
    ("size", "running"), [(1000, 100), (MAX_RESERVED_BYTES, LARGE_OF_ONE_CLIENT), (30 << 20, LARGE_OF_ONE_CLIENT)]
)
def test_many_small_requests_run_at_a_time_and_few_large_ones(size, running):
    queue = Queue(1000, BUDGET_BYTES)
    add_calls(queue, "client", 100, size)
    assert len(queue.admit_calls(0)) == running


def test_calls_that_get_no_answer_block_others_only_for_a_while() -> None:
    queue = Queue(1000, BUDGET_BYTES)
    for number in range(LARGE_CALLS + 1):
        add_call(queue, (str(number), 0), 5)
    assert len(queue.admit_calls(5)) == LARGE_CALLS
    assert (queue.admit_calls(5.5), queue.next_expiry_s) == ([], 5 + RESERVATION_S)
    assert (queue.admit_calls(5 + RESERVATION_S), queue.next_expiry_s) == ([(str(LARGE_CALLS), 0)], None)


@pytest.mark.parametrize("clients", [1, 50])
@pytest.mark.parametrize(("per_s", "timeout_s"), [(400, 2), (400, 0.5), (3000, 0.2), (3000, 2)])
def test_an_overloaded_node_keeps_its_rate_and_answers_in_time(per_s: int, timeout_s: float, clients: int) -> None:
    """The node answers one call in each step, and gets four."""
    queue, max_wait_s = Queue(40_000, BUDGET_BYTES), timeout_s / 4
    waiting: dict[Call, float] = {}
    running: deque[tuple[Call, float]] = deque()
    outcomes = Counter[str]()
    for step in range(4 * per_s):
        now_s = step / per_s
        if step == 2 * per_s:
            outcomes.clear()
        for number in range(4 * step, 4 * step + 4):
            if add_call(queue, call := (str(number % clients), number), now_s, timeout_s, 1000):
                waiting[call] = now_s
            else:
                outcomes["refused at once"] += 1
        for call in queue.admit_calls(now_s):
            running.append((call, waiting.pop(call) + timeout_s))
        while waiting and waiting[call := next(iter(waiting))] + max_wait_s < now_s:
            del waiting[call]
            queue.remove_call(call)
        call, deadline_s = running.popleft()
        queue.remove_call(call)
        outcomes["in time" if now_s < deadline_s else "late"] += 1
    assert (outcomes["in time"], outcomes["late"]) == (2 * per_s, 0)
    assert outcomes["refused at once"] > per_s


@given(st.lists(st.tuples(st.sampled_from(["add", "add", "remove", "wait"]), st.integers(0, 99))))
def test_every_call_is_admitted_once_and_leaves_nothing_behind(steps: list[tuple[str, int]]) -> None:
    queue, now_s = Queue(8, 4 * MAX_RESERVED_BYTES), 0.0
    states: dict[Call, str] = {}

    def admit_calls() -> None:
        admitted = queue.admit_calls(now_s)
        assert all(states[call] == "waiting" for call in admitted)
        states.update(dict.fromkeys(admitted, "running"))

    for position, (step, number) in enumerate(steps):
        call, chosen = (
            (f"{number % 3}@{number % 2}", position),
            list(states)[number % len(states)] if states else ("", 0),
        )
        if step == "add" and add_call(queue, call, now_s, number, number << 15):
            states[call] = "waiting"
        elif step == "remove":
            queue.remove_call(chosen)
            states.pop(chosen, None)
        now_s += step == "wait"
        admit_calls()
        assert len(queue) == len(states) <= 16
    while states:
        call = next(call for call, state in states.items() if state != "waiting")
        queue.remove_call(call)
        del states[call]
        admit_calls()
    assert vars(queue) | {"_answers": None} == vars(Queue(8, 4 * MAX_RESERVED_BYTES)) | {"_answers": None}


@given(st.integers(10, 1_000_000), st.integers(64 << 20, 1 << 40))
def test_a_full_queue_takes_at_most_a_quarter_of_the_memory_for_calls(setting: int, memory: int) -> None:
    shares = divide_memory(None, memory, ()).grpc
    max_calls = max_queued_calls(setting, shares)
    assert min(setting, memory >> 18, 25_000) <= max_calls <= setting
    assert max_calls * CALL_BYTES <= shares.held_bytes // 4
