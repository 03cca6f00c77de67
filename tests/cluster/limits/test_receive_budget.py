"""Memory for in-flight requests is bounded and cannot deadlock, and one principal cannot stop the others."""

from hypothesis import given
from hypothesis import strategies as st

from ottla.cluster.limits.receive_budget import ReceiveBudget

PRINCIPALS = ("eve", "anna", "ben", "carl")


class Receiver:
    def __init__(self, budget: ReceiveBudget, principal: str = "eve") -> None:
        self.budget = budget
        self.principal = principal
        self.reading = True
        self.held = 0

    def hold(self, held: int) -> bool:
        self.held = held
        self.reading = self.budget.update(self, self.principal, held)
        return self.reading

    def resume_reading(self) -> None:
        assert not self.reading
        self.reading = True


def test_above_the_limit_one_connection_of_a_principal_reads_at_a_time() -> None:
    budget = ReceiveBudget(100)
    first, second, third = (Receiver(budget) for _ in range(3))
    assert (first.hold(90), second.hold(20), third.hold(20)) == (True, True, False)
    second.hold(0)
    # 110 bytes still exceed the limit, but one connection must be able to finish its request.
    assert third.reading
    first.hold(0)
    assert budget.held_bytes == 20


def test_a_principal_that_holds_little_reads_although_another_has_filled_the_limit() -> None:
    budget = ReceiveBudget(800)
    assert [Receiver(budget).hold(held) for held in (800, 10, 10)] == [True, True, False]
    assert [Receiver(budget, "anna").hold(10) for _ in range(5)] == [True] * 5


def test_principals_take_turns_at_the_place_that_a_slow_sender_leaves() -> None:
    budget = ReceiveBudget(800)
    assert Receiver(budget).hold(900)
    waiting = [Receiver(budget, principal) for principal in ("eve", "anna", "anna", "anna", "ben")]
    for receiver in waiting:
        receiver.hold(200)
    order = []
    while reading := [each for each in waiting if each.reading and each.held]:
        [favoured] = reading
        order.append(favoured.principal)
        favoured.hold(0)
    assert order == ["anna", "anna", "ben", "anna"]


def test_a_slow_sender_is_no_longer_favoured_once_there_was_room() -> None:
    budget = ReceiveBudget(100)
    first, slow = Receiver(budget), Receiver(budget)
    assert (first.hold(100), slow.hold(20), first.hold(0), first.hold(100)) == (True,) * 4


CHANGES = st.lists(st.tuples(st.integers(0, 7), st.integers(0, 80), st.none() | st.sampled_from(PRINCIPALS)))


def after(changes: list[tuple[int, int, str | None]]) -> list[Receiver]:
    """Let connections receive, close (0 bytes) and log in, and check the budget after each step."""
    budget = ReceiveBudget(100)
    receivers = [Receiver(budget, PRINCIPALS[index % 4]) for index in range(8)]
    for index, held, login in changes:
        receiver = receivers[index]
        if login is not None:
            receiver.principal = login
            receiver.hold(receiver.held)
        elif receiver.reading or not held:
            receiver.hold(held)
        holding = [each for each in receivers if each.held]
        assert budget.held_bytes == sum(each.held for each in holding)
        assert not holding or any(each.reading for each in holding)
        if budget.held_bytes <= 100:
            assert all(each.reading for each in receivers)
    return receivers


@given(CHANGES)
def test_all_requests_finish_if_their_clients_send(changes: list[tuple[int, int, str | None]]) -> None:
    receivers = after(changes)
    while ready := [each for each in receivers if each.reading and each.held]:
        ready[0].hold(0)
    assert receivers[0].budget.held_bytes == 0


@given(CHANGES, st.integers(1, 200))
def test_no_connection_starves_behind_a_slow_principal_and_busy_ones(
    changes: list[tuple[int, int, str | None]], size: int
) -> None:
    """Eve never finishes a request, and the others begin a new one as soon as they have finished one."""
    receivers = after(changes)
    unfinished = {each for each in receivers if each.principal != "eve"}
    for _ in range(len(receivers) ** 2):
        for receiver in receivers:
            if receiver.reading and receiver.hold(receiver.held + 1) and receiver.principal != "eve":
                unfinished.discard(receiver)
                receiver.hold(0)
                receiver.hold(size)
    assert not unfinished
