"""One owner holds the lease; another gets it when the first stops renewing."""

from sqlalchemy import Engine

from ottla.database.lease import LASTS_S, Lease


def take(engine: Engine, lease: Lease, now_s: float) -> bool:
    """Try to take the lease, in a separate transaction."""
    with engine.begin() as connection:
        return lease.take(connection, now_s)


def test_the_holder_keeps_the_lease_while_it_renews(engine: Engine) -> None:
    first, second = Lease("work"), Lease("work")
    assert take(engine, first, 0)
    for beat in range(1, 10):
        now_s = beat * LASTS_S * 0.9
        assert not take(engine, second, now_s)
        assert take(engine, first, now_s)


def test_the_lease_of_a_silent_holder_is_taken_over(engine: Engine) -> None:
    first, second, third = Lease("work"), Lease("work"), Lease("work")
    assert take(engine, first, 0)
    # The owners' clocks are unrelated.
    assert not take(engine, second, 7000)
    assert not take(engine, third, 100)
    assert not take(engine, second, 7000 + LASTS_S - 1)
    assert take(engine, second, 7000 + LASTS_S)
    assert not take(engine, first, 1)
    assert not take(engine, third, 100 + LASTS_S)


def test_a_released_lease_is_available_at_once(engine: Engine) -> None:
    first, second = Lease("work"), Lease("work")
    assert take(engine, first, 0)
    for each in (second, first):
        # Another owner's lease is unchanged.
        assert not take(engine, second, 1)
        with engine.begin() as connection:
            each.release(connection)
    assert take(engine, second, 1)
