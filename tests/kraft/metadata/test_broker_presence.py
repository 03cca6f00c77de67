"""How long brokers have been unfenced."""

from ottla.kraft.metadata.image import EMPTY_IMAGE
from ottla.kraft.metadata.soft_state.broker_presence import BrokerPresence
from tests.kraft.metadata.lab import Lab


def test_a_broker_is_settled_after_it_was_unfenced_for_long_enough() -> None:
    lab, presence = Lab(2), BrokerPresence()
    presence.note(EMPTY_IMAGE, lab.image, 100)
    assert presence.settled(1099, 1000) == ()
    assert presence.settled(1100, 1000) == (1, 2)


def test_fencing_a_broker_restarts_the_time() -> None:
    lab, presence = Lab(2), BrokerPresence()
    presence.note(EMPTY_IMAGE, lab.image, 0)
    old = lab.image
    lab.fence(1)
    presence.note(old, lab.image, 2000)
    assert presence.settled(2000, 1000) == (2,)
    old = lab.image
    lab.heartbeat(1)
    presence.note(old, lab.image, 2500)
    assert presence.settled(3400, 1000) == (2,)
    assert presence.settled(3500, 1000) == (1, 2)
