"""After a reset of its group, an app handles every record from the new offset, in order."""

import pytest

from ottla import App, DeadLetter, Retry
from ottla.client.records import OffsetAndMetadata, TopicPartition
from ottla.retries.core.resets import skip_to
from ottla.testing import TestApp
from ottla.testing.running_apps import running_apps

ORDERS = TopicPartition("orders", 0)


def replay(fate: str, offset: int | None, deleted: int = 0, *, skips: bool = False) -> list[int]:
    """Fail records 3 to 5 of a key, reset the group, and return what a repaired app handles.

    offset: None deletes the group. deleted: the number of records that retention deletes before the replay.
    """
    app, handled, is_broken = App("billing"), list[int](), True
    retry = Retry(attempts=50, in_memory=1, after_exhaustion=fate if fate in ("follow", "block") else "skip")

    @app.listen("orders", retry=retry)
    async def handle(number: int) -> None:
        if is_broken and number >= 3:
            raise OSError if fate in ("pending", "finished") else DeadLetter
        handled.append(number)

    with TestApp(App("other")) as test:
        cluster = running_apps().cluster
        with TestApp(app):
            test.send("orders", [("ann", number) for number in range(6)])
            test.advance("10s")
            is_broken = fate != "finished"
            test.advance("1m")
        if offset is None:
            cluster.committed["billing"].clear()
        elif skips:
            committed = cluster.committed["billing"][ORDERS]
            cluster.committed["billing"][ORDERS] = OffsetAndMetadata(*skip_to(committed[:2], offset))
        else:
            cluster.committed["billing"][ORDERS] = OffsetAndMetadata(offset)
        test.run(cluster.delete_before(*ORDERS, deleted))
        is_broken = False
        handled.clear()
        with TestApp(app):
            test.settle()
        with TestApp(app):
            test.settle()
    return handled


@pytest.mark.parametrize("fate", ["pending", "finished", "skip", "follow", "block"])
@pytest.mark.parametrize("offset", [0, 2, None])
def test_keys_that_were_retried_are_replayed(fate: str, offset: int | None) -> None:
    assert replay(fate, offset) == list(range(offset or 0, 6))


@pytest.mark.parametrize(("offset", "deleted"), [(4, 0), (6, 0), (5, 5)])
def test_a_pending_retry_that_the_replay_does_not_deliver_keeps_waiting(offset: int, deleted: int) -> None:
    assert replay("pending", offset, deleted) == [3, 4, 5]


@pytest.mark.parametrize(("fate", "handled"), [("pending", [3, 4, 5]), ("finished", []), ("skip", []), ("follow", [])])
def test_a_skip_repeats_nothing_and_loses_no_retry(fate, handled):
    assert replay(fate, 6, skips=True) == handled
