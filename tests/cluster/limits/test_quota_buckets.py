"""Client quotas: throttle times, in virtual time."""

import pytest

from ottla.cluster.limits import quota_buckets as module
from ottla.cluster.limits.quota_buckets import BURST_S, ClientQuotas, throttle_ms
from ottla.kraft.metadata.client_quotas import CLIENT_ID, CONSUMER_BYTE_RATE, PRODUCER_BYTE_RATE, USER, entity
from ottla.kraft.metadata.image import MetadataImage
from tests.support.callers import ANYBODY
from tests.support.clocks import SetClock

RATE = 100.0
FREE = int(RATE * BURST_S)


class Harness:
    def __init__(self, rates: dict[tuple[tuple[str, str | None], ...], float]) -> None:
        self.clock = SetClock(1000.0)
        self.rates = {entity(dict(parts)): {PRODUCER_BYTE_RATE: rate} for parts, rate in rates.items()}
        self.quotas = ClientQuotas(self, self.clock)

    @property
    def image(self) -> MetadataImage:
        return MetadataImage(quotas=self.rates)

    def take(self, count: int, client: str = "c", key: str = PRODUCER_BYTE_RATE) -> float:
        return self.quotas.charge_quota(ANYBODY._replace(client_id=client), key, count)


def of_client(name: str | None, rate: float = RATE) -> Harness:
    return Harness({((CLIENT_ID, name),): rate})


def test_a_burst_is_free_and_then_the_rate_is_kept() -> None:
    harness = of_client("c")
    assert harness.take(FREE) == 0
    assert harness.take(50) == pytest.approx(0.5)
    harness.clock.seconds += 0.5
    assert harness.take(100) == pytest.approx(1.0)
    harness.clock.seconds += 1.0 + 2.0
    assert harness.take(200) == 0
    assert harness.take(1) == pytest.approx(0.01)


def test_over_time_nobody_gets_more_than_the_rate_and_the_burst() -> None:
    harness, taken = of_client("c"), 0
    began_s = harness.clock.seconds
    while harness.clock.seconds < began_s + 1000:
        taken += 333
        harness.clock.seconds += max(harness.take(333), 0.001)
    assert RATE * 1000 - 333 < taken <= RATE * 1000 + FREE + 333


def test_an_idle_client_saves_up_at_most_one_burst() -> None:
    harness = of_client("c")
    harness.take(FREE)
    harness.clock.seconds += 1_000_000
    assert harness.take(FREE) == 0
    assert harness.take(1) > 0


def test_without_a_quota_nobody_waits() -> None:
    harness = of_client("other")
    assert harness.take(10**12) == 0
    assert of_client("c").take(10**12, key=CONSUMER_BYTE_RATE) == 0
    assert Harness({}).take(10**12) == 0


def test_a_default_quota_applies_per_client() -> None:
    harness = of_client(None)
    assert harness.take(FREE + 1, "a") > 0
    assert harness.take(FREE, "b") == 0


def test_a_users_quota_is_for_all_its_clients_together() -> None:
    """Without authentication, every client is the user ANONYMOUS."""
    harness = Harness({((USER, "ANONYMOUS"),): RATE})
    assert harness.take(FREE, "a") == 0
    assert harness.take(1, "b") > 0


ME = "ANONYMOUS"
ORDER: list[tuple[tuple[str, str | None], ...]] = [
    ((USER, ME), (CLIENT_ID, "c")),
    ((USER, ME), (CLIENT_ID, None)),
    ((USER, ME),),
    ((USER, None), (CLIENT_ID, "c")),
    ((USER, None), (CLIENT_ID, None)),
    ((USER, None),),
    ((CLIENT_ID, "c"),),
    ((CLIENT_ID, None),),
]


@pytest.mark.parametrize("first", range(len(ORDER)))
def test_the_most_specific_quota_applies(first: int) -> None:
    """KIP-55."""
    others = dict.fromkeys(ORDER[first + 1 :], 1e9)
    harness = Harness({**others, ORDER[first]: RATE})
    assert harness.take(FREE) == 0
    assert harness.take(1) > 0


def test_a_quota_of_another_type_does_not_shadow_this_one() -> None:
    harness = of_client(None)
    harness.rates[entity({CLIENT_ID: "c"})] = {CONSUMER_BYTE_RATE: 1.0}
    assert harness.take(FREE + 1) > 0


def test_a_changed_rate_holds_at_once() -> None:
    harness = of_client("c")
    harness.take(FREE + 100)
    harness.rates[entity({CLIENT_ID: "c"})] = {PRODUCER_BYTE_RATE: 10 * RATE}
    assert harness.take(0) == pytest.approx(0.1)
    harness.rates.clear()
    assert harness.take(10**9) == 0


def test_the_quota_state_is_bounded(monkeypatch: pytest.MonkeyPatch) -> None:
    """Clients can choose any client id, so the number of ids is unbounded."""
    monkeypatch.setattr(module, "BUCKETS_MAX", 3)
    harness = of_client(None)
    for name in ("a", "b", "c"):
        harness.take(FREE + 1, name)
    harness.take(0, "a")
    harness.take(1, "d")
    assert harness.take(0, "a") > 0
    assert harness.take(0, "b") == 0, "who was quiet for longest is forgotten"


def test_a_fetch_is_limited_to_the_burst_size() -> None:
    harness = of_client("c")
    assert harness.quotas.limit_to_burst(ANYBODY._replace(client_id="c"), PRODUCER_BYTE_RATE, 10**9) == FREE
    assert harness.quotas.limit_to_burst(ANYBODY._replace(client_id="c"), PRODUCER_BYTE_RATE, 5) == 5
    assert harness.quotas.limit_to_burst(ANYBODY._replace(client_id="x"), PRODUCER_BYTE_RATE, 10**9) == 10**9


def test_throttle_time_is_in_whole_milliseconds() -> None:
    assert [throttle_ms(each) for each in (0.0, 1e-9, 1.0, 1e12)] == [0, 1, 1000, 2**31 - 1]
