"""Broker leases: they expire without heartbeats, earlier for suspects, and a new controller renews them."""

from hypothesis import given
from hypothesis import strategies as st

from ottla.kraft.metadata.soft_state.broker_leases import CONTACT_SESSIONS_MAX, BrokerLeases
from tests.kraft.metadata.lab import Lab


class Contacts:
    """The times at which the members last answered."""

    def __init__(self, ms: dict[int, int] | None = None) -> None:
        self.ms = ms or {}

    def contact_ms(self, node_id: int) -> int:
        """Return when a member last answered, or -1."""
        return self.ms.get(node_id, -1)


def leases() -> BrokerLeases:
    return BrokerLeases(1000, 100, Contacts())


def test_a_broker_without_heartbeats_expires_once() -> None:
    watch = leases()
    watch.touch(1, 0)
    watch.touch(2, 500)
    assert watch.next_deadline() == 1000
    assert watch.expired(999) == []
    assert watch.expired(1000) == [1]
    assert watch.expired(1000) == []
    assert watch.next_deadline() == 1500
    watch.touch(1, 1200)
    assert watch.expired(1500) == [2]
    assert watch.next_deadline() == 2200


def test_a_suspect_has_a_short_lease_until_its_next_heartbeat() -> None:
    watch = leases()
    watch.touch(1, 0)
    watch.suspect(1, 50)
    assert watch.next_deadline() == 150
    watch.touch(1, 140)
    assert watch.expired(150) == []
    assert watch.next_deadline() == 1140


def test_suspecting_a_broker_never_extends_or_creates_a_lease() -> None:
    watch = leases()
    watch.touch(1, 0)
    watch.suspect(1, 950)
    watch.suspect(2, 0)
    assert watch.next_deadline() == 1000


def test_a_pause_of_the_controller_extends_all_leases() -> None:
    watch = leases()
    watch.touch(1, 0)
    watch.held_up(700)
    assert watch.expired(1699) == []
    assert watch.expired(1700) == [1]
    assert 1 not in watch.heard | watch.unheard
    watch.touch(1, 1710)
    assert 1 in watch.heard


def test_answers_to_the_quorum_extend_the_lease_of_a_broker_with_late_heartbeats() -> None:
    contact = Contacts({1: 850, 2: 300})
    watch = BrokerLeases(1000, 100, contact)
    watch.touch(1, 0)
    watch.touch(2, 200)
    assert watch.expired(1000) == []
    assert watch.next_deadline() == 1200
    assert watch.expired(1200) == [2]
    assert watch.expired(1749) == []
    contact.ms[1] = 1700
    assert watch.expired(1750) == []
    assert watch.next_deadline() == 2600
    watch.touch(1, 2590)
    assert watch.next_deadline() == 3590


def test_answers_to_the_quorum_extend_a_lease_only_for_a_limited_time() -> None:
    """A broker may hang although its quorum part works."""
    now = 0
    contact = Contacts()
    watch = BrokerLeases(1000, 100, contact)
    watch.touch(1, 0)
    fenced: list[int] = []
    while not fenced:
        now += 10
        contact.ms[1] = now
        fenced = watch.expired(now)
    assert now == CONTACT_SESSIONS_MAX * 1000


def test_contacts_before_an_election_do_not_extend_leases() -> None:
    """A new leader counts all members as contacted, but the previous controller keeps its short lease."""
    lab = Lab(3)
    watch = BrokerLeases(1000, 100, Contacts({3: 0}))
    watch.take_over(lab.image, 0, suspects=[3])
    assert watch.expired(100) == [3]


def test_a_new_controller_grants_new_leases_and_a_short_one_to_its_predecessor() -> None:
    lab = Lab(4)
    lab.fence(4)
    watch = leases()
    watch.touch(9, 0)
    watch.take_over(lab.image, 5000, suspects=[2, 4])
    assert watch.expired(5100) == [2]
    assert watch.expired(5999) == []
    assert watch.expired(6000) == [1, 3]
    assert watch.next_deadline() is None


def test_a_removed_broker_has_no_lease() -> None:
    watch = leases()
    watch.touch(1, 0)
    watch.forget(1)
    assert watch.next_deadline() is None
    assert watch.expired(9999) == []


def test_lowest_offset_is_the_minimum_of_all_unfenced_brokers() -> None:
    lab = Lab(3)
    watch = leases()
    watch.take_over(lab.image, 0)
    assert watch.lowest_offset(lab.image) == -1, "two brokers have not sent a heartbeat to this controller"
    for node_id, offset in [(1, 10), (2, 7), (3, 9)]:
        watch.touch(node_id, 0, offset)
    assert watch.lowest_offset(lab.image) == 7
    watch.touch(2, 1, 3)
    assert watch.lowest_offset(lab.image) == 7, "an older heartbeat that arrives late"
    lab.fence(2)
    assert watch.lowest_offset(lab.image) == 9
    lab.fence(1, 3)
    assert watch.lowest_offset(lab.image) == lab.image.offset


@given(st.lists(st.tuples(st.integers(1, 4), st.integers(0, 300), st.booleans()), max_size=40))
def test_exactly_the_brokers_without_heartbeats_expire(words: list[tuple[int, int, bool]]) -> None:
    watch = leases()
    heard: dict[int, int] = {}
    doubted: dict[int, int] = {}
    now = 0
    for node_id, pause, doubt in words:
        now += pause
        for late in watch.expired(now):
            silent = now - heard.pop(late)
            assert silent >= 1000 or (late in doubted and now - doubted[late] >= 100)
        assert all(now - since < 1000 for since in heard.values())
        if doubt:
            watch.suspect(node_id, now)
            doubted.setdefault(node_id, now)
        else:
            watch.touch(node_id, now)
            heard[node_id] = now
            doubted.pop(node_id, None)
