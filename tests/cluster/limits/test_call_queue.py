"""The queue of unary calls: its bounds, its turns, and its reservations."""

import math
from collections import Counter, deque

import pytest
from hypothesis import given
from hypothesis import strategies as st

from ottla.cluster.grpc_server.admission import QueueLimits
from ottla.cluster.limits.call_queue import (
    MAX_RESERVED_BYTES,
    READING_S,
    RUNNING_S,
    STALLED_S,
    CallQueue,
    Decisions,
    RefusalReason,
)
from ottla.cluster.settings.memory_shares import divide_memory

Call = tuple[str, int]
"""The connection, as CLIENT or CLIENT@HOST, and a number."""
BUDGET_BYTES = 32 << 20
READS = BUDGET_BYTES // MAX_RESERVED_BYTES
READS_OF_ONE_CLIENT = 24


class Queue(CallQueue[Call]):
    """Reports the calls that were admitted on arrival with its next decisions."""

    on_arrival = ()

    def add_call(self, call, client_name, connection_name, now_s):
        if super().add_call(call, client_name, connection_name, now_s):
            self.on_arrival += (call,)

    def admit_calls(self, now_s):
        admitted, too_slow = super().admit_calls(now_s)
        return Decisions([*vars(self).pop("on_arrival", ()), *admitted], too_slow)


def add_call(queue: Queue, call: Call, now_s: float = 0, max_wait_s: float = math.inf) -> bool:
    if queue.find_refusal(call[0].partition("@")[0], max_wait_s) is not None:
        assert queue.may_refuse
        return False
    queue.add_call(call, call[0].partition("@")[0], call[0], now_s)
    return True


def add_calls(queue: Queue, client: str, count: int) -> int:
    return sum(add_call(queue, (client, number)) for number in range(count))


def test_a_flood_leaves_room_for_the_next_client() -> None:
    queue = Queue(1000, 100, BUDGET_BYTES)
    add_calls(queue, "flood", 500)
    assert queue.admit_calls(0).admitted == [("flood", number) for number in range(READS_OF_ONE_CLIENT)]
    add_calls(queue, "other", 1)
    assert queue.admit_calls(0).admitted == [("other", 0)]


def test_clients_take_turns() -> None:
    queue = Queue(10_000, 100, BUDGET_BYTES)
    clients = [str(number) for number in range(2 * READS)]
    for client in clients:
        add_calls(queue, client, 1000 if client == "0" else 5)
    for call in queue.admit_calls(0).admitted:
        queue.remove_call(call)
        add_call(queue, (call[0], -1 - call[1]))
    served = Counter[str]()
    for _ in range(6):
        admitted = queue.admit_calls(0).admitted
        served.update(client for client, _ in admitted)
        for call in admitted:
            queue.remove_call(call)
    assert served == dict.fromkeys(clients, 3)


def test_a_full_queue_refuses_only_the_clients_that_have_filled_it() -> None:
    queue = Queue(100, 100, BUDGET_BYTES)
    assert add_calls(queue, "flood", 500) == 100
    assert add_calls(queue, "second flood", 500) == 13
    assert queue.find_refusal("flood", math.inf) is RefusalReason.FULL
    assert add_calls(queue, "other", 5) == 5
    assert sum(add_calls(queue, f"new {number}", 1) for number in range(100)) == 82


def test_small_requests_make_room_at_once_and_large_ones_when_they_are_answered() -> None:
    for size, running in ((1000, 100), (MAX_RESERVED_BYTES, READS_OF_ONE_CLIENT), (30 << 20, READS_OF_ONE_CLIENT)):
        queue, count = Queue(1000, 100, BUDGET_BYTES), 0
        add_calls(queue, "client", 100)
        while admitted := queue.admit_calls(0).admitted:
            count += len(admitted)
            for call in admitted:
                queue.note_request(call, size, 0, math.inf)
        assert count == running


def test_calls_that_get_no_answer_block_others_only_for_a_while() -> None:
    queue = Queue(1000, 100, BUDGET_BYTES)
    for number in range(READS + 1):
        add_call(queue, (str(number), 0), 5)
    for call in queue.admit_calls(5).admitted:
        queue.note_request(call, MAX_RESERVED_BYTES, 5, math.inf)
    assert (queue.admit_calls(5.5).admitted, queue.next_expiry_s) == ([], 5 + RUNNING_S)
    assert (queue.admit_calls(5 + RUNNING_S).admitted, queue.next_expiry_s) == ([(str(READS), 0)], None)


def test_slow_requests_that_fit_into_the_memory_are_not_refused_and_block_no_call_of_their_connection() -> None:
    queue = Queue(1000, 100, BUDGET_BYTES)
    add_calls(queue, "proxy", 100)
    decisions = [queue.admit_calls(2 * step * READING_S) for step in range(5)]
    assert [number for admitted, _ in decisions for _, number in admitted] == list(range(100))
    add_call(queue, ("proxy", 100), 2 * STALLED_S)
    assert queue.admit_calls(2 * STALLED_S) == ([("proxy", 100)], [])
    assert len(queue) == 101


def test_without_memory_stalled_requests_are_refused_first_and_then_the_newest_slow_ones() -> None:
    queue, refused = Queue(1000, 3, MAX_RESERVED_BYTES), []
    for number, now_s in enumerate([0, 1, *(STALLED_S + second for second in range(1, 6))]):
        add_call(queue, ("proxy", number), now_s)
        admitted, too_slow = queue.admit_calls(now_s)
        assert admitted == [("proxy", number)]
        refused += too_slow
    assert refused == [("proxy", 0), ("proxy", 4), ("proxy", 5)]


def test_a_slow_connection_does_not_get_the_calls_of_another_one_refused() -> None:
    queue = Queue(1000, READS, BUDGET_BYTES)
    add_calls(queue, "anna@slow", 200)
    decisions = [queue.admit_calls(second) for second in range(3)]
    add_calls(queue, "anna@other", 1)
    decisions += [queue.admit_calls(second) for second in range(3, 6)]
    assert ("anna@other", 0) in decisions[3].admitted
    assert {connection for _, too_slow in decisions for connection, _ in too_slow} == {"anna@slow"}


def test_slow_requests_are_bounded_and_the_oldest_ones_go_on_until_they_have_stalled() -> None:
    queue, reading = Queue(1000, READS, BUDGET_BYTES), set[Call]()

    def admit_calls(now_s: float) -> list[Call]:
        admitted, too_slow = queue.admit_calls(now_s)
        reading.update(admitted)
        reading.difference_update(too_slow)
        assert len(reading) <= 2 * READS
        return admitted

    for number in range(10 * READS):
        add_calls(queue, str(number), 1)
    first, *_ = (admit_calls(2 * step * READING_S) for step in range(6))
    assert reading >= set(first)
    admit_calls(2 * STALLED_S)
    assert reading.isdisjoint(first)


@pytest.mark.parametrize("clients", [1, 50])
@pytest.mark.parametrize(("per_s", "timeout_s"), [(400, 2), (400, 0.5), (3000, 0.2), (3000, 2)])
def test_an_overloaded_node_keeps_its_rate_and_answers_in_time(per_s: int, timeout_s: float, clients: int) -> None:
    """The node answers one call in each step, and gets four."""
    queue, max_wait_s = Queue(40_000, 100, BUDGET_BYTES), timeout_s / 4
    waiting: dict[Call, float] = {}
    running: deque[tuple[Call, float]] = deque()
    outcomes = Counter[str]()
    for step in range(4 * per_s):
        now_s = step / per_s
        if step == 2 * per_s:
            outcomes.clear()
        for number in range(4 * step, 4 * step + 4):
            if add_call(queue, call := (str(number % clients), number), now_s, max_wait_s):
                waiting[call] = now_s
            else:
                outcomes["refused at once"] += 1
        for call in queue.admit_calls(now_s).admitted:
            running.append((call, waiting.pop(call) + timeout_s))
            queue.note_request(call, 1000, now_s, running[-1][1])
        while waiting and waiting[call := next(iter(waiting))] + max_wait_s < now_s:
            del waiting[call]
            queue.remove_call(call)
        call, deadline_s = running.popleft()
        queue.remove_call(call)
        outcomes["in time" if now_s < deadline_s else "late"] += 1
    assert (outcomes["in time"], outcomes["late"]) == (2 * per_s, 0)
    assert outcomes["refused at once"] > per_s


@given(st.lists(st.tuples(st.sampled_from(["add", "add", "read", "remove", "wait"]), st.integers(0, 99))))
def test_every_call_is_admitted_once_and_leaves_nothing_behind(steps: list[tuple[str, int]]) -> None:
    queue, now_s = Queue(8, 3, BUDGET_BYTES), 0.0
    states: dict[Call, str] = {}

    def admit_calls() -> None:
        admitted, too_slow = queue.admit_calls(now_s)
        assert all(states.pop(call) == "reading" for call in too_slow)
        assert all(states[call] == "waiting" for call in admitted)
        states.update(dict.fromkeys(admitted, "reading"))

    for position, (step, number) in enumerate(steps):
        call, chosen = (
            (f"{number % 3}@{number % 2}", position),
            list(states)[number % len(states)] if states else ("", 0),
        )
        if step == "add" and add_call(queue, call, now_s):
            states[call] = "waiting"
        elif step == "read" and states.get(chosen) == "reading":
            queue.note_request(chosen, number << 15, now_s, number)
            states[chosen] = "running"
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
    assert vars(queue) | {"_answers": None} == vars(Queue(8, 3, BUDGET_BYTES)) | {"_answers": None}


@given(st.integers(10, 1_000_000), st.integers(64 << 20, 1 << 40))
def test_the_requests_of_a_full_queue_take_at_most_a_quarter_of_the_memory(max_calls: int, memory: int) -> None:
    limits = QueueLimits.of(max_calls, divide_memory(None, memory, ()).grpc_queue)
    assert min(max_calls, memory >> 18, 40_000) <= limits.max_calls <= min(max_calls, limits.max_pending_calls)
    assert limits.max_pending_calls * limits.window_bytes <= memory // 4


def test_a_larger_window_shortens_the_queue() -> None:
    shares = divide_memory(2 << 30, 0, ()).grpc_queue
    usual, distant = QueueLimits.of(40_000, shares), QueueLimits.of(40_000, shares, 1 << 20)
    assert (usual.window_bytes, usual.max_calls, usual.max_pending_calls) == (64 << 10, 2048, 4096)
    assert (distant.window_bytes, distant.max_calls, distant.max_pending_calls) == (1 << 20, 128, 256)
