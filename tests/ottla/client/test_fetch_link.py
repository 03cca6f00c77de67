"""A reader's requests stay within a node's limit, and their order keeps it subscribed."""

import asyncio

import grpc.aio

from ottla.client.fetching.fetch_link import MAX_PARTITIONS_PER_MESSAGE, FetchLink


def test_many_partitions_are_subscribed_to_in_several_messages() -> None:
    many = 2 * MAX_PARTITIONS_PER_MESSAGE + 1

    async def run() -> None:
        async with grpc.aio.insecure_channel("127.0.0.1:1") as channel:
            link = FetchLink(1, "node1:9090", channel, 100, lambda *_: None, lambda *_: None)
            for number in range(many):
                link.unsubscribe("t", number)
                link.subscribe("t", number, 0, 1, 1)
            subscribed: set[int] = set()
            said = 0
            while link._subscribe or link._unsubscribe:
                link._wake.clear()
                message = link._next_message(0)
                assert max(len(message.subscribe), len(message.unsubscribe)) <= MAX_PARTITIONS_PER_MESSAGE
                subscribed -= {each.partition for each in message.unsubscribe}
                subscribed |= {each.partition for each in message.subscribe}
                said += 1
                assert link._wake.is_set() == bool(link._subscribe)
            assert subscribed == set(range(many))
            assert said == 5

    asyncio.run(run())


def test_an_error_names_the_address_that_does_not_answer() -> None:
    errors: list[Exception] = []

    async def run() -> None:
        async with grpc.aio.insecure_channel("127.0.0.1:1") as channel:
            link = FetchLink(1, "127.0.0.1:1", channel, 100, lambda *_: None, lambda _, error: errors.append(error))
            await link.run_fetch_stream()

    asyncio.run(run())
    assert [str(each) for each in errors] == ["the connection to node 1 at 127.0.0.1:1 broke: connection refused"]
