"""One principal may fill a shared limit, and the others still get some of the reserve."""

from hypothesis import given
from hypothesis import strategies as st

from ottla.cluster.limits.shared_limit import RESERVE_DIVISOR, SharedLimit


def take_all(limit: SharedLimit, principal: str) -> int:
    taken = 0
    while limit.has_room(principal):
        limit.add(principal)
        taken += 1
    return taken


def test_each_further_principal_gets_half_of_what_is_left_of_the_reserve() -> None:
    limit = SharedLimit(800)
    assert [take_all(limit, principal) for principal in ("eve", "anna", "ben")] == [800, 50, 25]


def test_what_a_principal_releases_of_the_reserve_is_not_for_the_one_that_fills_the_limit() -> None:
    limit = SharedLimit(800)
    assert [take_all(limit, principal) for principal in ("eve", "anna")] == [800, 50]
    limit.release("anna", 50)
    assert [take_all(limit, principal) for principal in ("eve", "anna")] == [0, 50]


def test_an_excess_above_the_limit_leaves_the_reserve_free() -> None:
    limit = SharedLimit(800)
    limit.add("eve", 5000)
    assert take_all(limit, "anna") == 50


def test_principals_that_together_hold_more_than_the_reserve_still_get_some_of_it() -> None:
    limit = SharedLimit(800)
    for number in range(20):
        limit.add(f"user-{number}", 10)
    assert take_all(limit, "eve") == 600
    assert all(limit.has_room(f"user-{number}") for number in range(20))


@given(st.lists(st.tuples(st.sampled_from("abcd"), st.integers(-900, 900))))
def test_admitted_sizes_never_exceed_the_limit_and_its_reserve(steps: list[tuple[str, int]]) -> None:
    limit, held = SharedLimit(800), dict.fromkeys("abcd", 0)
    for principal, change in steps:
        if change < 0:
            limit.release(principal, size := min(-change, held[principal]))
            held[principal] -= size
        elif limit.has_room(principal, change):
            limit.add(principal, change)
            held[principal] += change
        assert limit.total == sum(held.values()) <= 800 + 800 // RESERVE_DIVISOR
    for principal, size in held.items():
        limit.release(principal, size)
    assert [take_all(limit, principal) for principal in "ab"] == [800, 50]
