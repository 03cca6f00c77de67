"""Memory for in-flight requests is bounded and cannot deadlock."""

from hypothesis import given
from hypothesis import strategies as st

from ottla.cluster.listeners.kafka.budget import ReceiveBudget


class Receiver:
    def __init__(self) -> None:
        self.reading = True
        self.held = 0

    def resume_reading(self) -> None:
        self.reading = True


def test_above_the_limit_one_connection_reads_at_a_time() -> None:
    budget = ReceiveBudget(100)
    first, second, third = Receiver(), Receiver(), Receiver()
    assert budget.update(first, 90)
    second.reading = budget.update(second, 20)
    third.reading = budget.update(third, 20)
    assert (second.reading, third.reading) == (True, False)
    budget.update(second, 0)
    # 110 bytes still exceed the limit, but one connection must be able to finish its request.
    assert third.reading
    budget.update(first, 0)
    assert budget.held_bytes == 20


@given(st.lists(st.tuples(st.integers(0, 5), st.integers(0, 80)), max_size=200))
def test_one_connection_that_holds_memory_can_always_proceed(changes: list[tuple[int, int]]) -> None:
    budget = ReceiveBudget(100)
    receivers = [Receiver() for _ in range(6)]
    for index, held in changes:
        receiver = receivers[index]
        if not receiver.reading and held:
            continue
        receiver.held = held
        receiver.reading = True
        if not budget.update(receiver, held):
            receiver.reading = False
        holding = [each for each in receivers if each.held]
        assert budget.held_bytes == sum(each.held for each in holding)
        assert not holding or any(each.reading for each in holding)
        if budget.held_bytes <= 100:
            assert all(each.reading for each in receivers)
