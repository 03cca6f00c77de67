"""A node without a quorum calls its dead peers rarely, and still notices their return at once."""

import asyncio
from unittest.mock import patch

import pytest

from ottla.cluster.membership.cluster_joiner import MAX_PAUSE_S
from ottla.simulator.cluster import until
from tests.simulation.replicated_topic import replicated_topic


@pytest.mark.virtual_time
async def test_a_node_backs_off_from_its_dead_peers_until_one_is_heard():
    async with replicated_topic([1, 2, 3]) as cluster:
        broker = cluster.node(1).broker
        joiner, client = broker.joiner, broker.controller_client
        await cluster.kill(2, 3)
        await asyncio.sleep(10)
        with (
            patch.object(joiner, "ask_members", wraps=joiner.ask_members) as ask,
            patch.object(broker.router, "ping", wraps=broker.router.ping) as ping,
            patch.object(client, "_attempt", wraps=client._attempt) as heartbeat,
        ):
            await asyncio.sleep(10)
            assert 0 < ask.call_count <= 10 / MAX_PAUSE_S
            assert 0 < heartbeat.call_count <= 5 * 10 / MAX_PAUSE_S
            assert not ping.called
            ask.reset_mock()
            await until(lambda: ask.called, 1, "a survey")
            await asyncio.sleep(0.05)
            ask.reset_mock()
            joiner.dialled_from(2, "")
            await asyncio.sleep(0.001)
            assert ask.called
        cluster.node(2).start()
        await until(lambda: cluster.node(1).serves and cluster.node(2).serves, 3, "the quorum")
