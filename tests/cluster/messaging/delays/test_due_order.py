"""The order of time, while most of its entries go early."""

from hypothesis import given
from hypothesis import strategies as st

from ottla.cluster.messaging.delays import due_order
from ottla.cluster.messaging.delays.due_order import DueOrder


@given(st.lists(st.tuples(st.integers(0, 50), st.booleans()), max_size=200))
def test_live_items_come_in_order_while_stale_ones_are_dropped(pushes: list[tuple[int, bool]]) -> None:
    live: set[int] = set()
    order = DueOrder[int](live.__contains__)
    for number, (due_ms, is_live) in enumerate(pushes):
        live |= {number} if is_live else set()
        # With so few live items, a new heap begins whenever the old one is empty.
        order.push_entry((due_ms, 0, number, number), -due_order.STALE_MIN)
    popped = [order.pop_first() for _ in range(len(order))]
    assert [number for number in popped if number in live] == sorted(
        live, key=lambda number: (pushes[number][0], number)
    )
