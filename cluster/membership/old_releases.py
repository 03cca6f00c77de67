"""Keeps a node from starting beside a broker of release 0.1.0. Rolling upgrades come from the previous release only."""

import asyncio
from collections.abc import Iterable

from ottla.cluster.peers.rpc import RELAY, PeerRpc
from ottla.common.formats import LEVEL_OF_0_1_0
from ottla.errors import OttlaError
from ottla.kraft.metadata.brokers import release_too_old
from ottla.kraft.metadata.image import BrokerRegistration

TIMEOUT_S = 2.0
_UNKNOWN_REQUEST = "which this release does not know"
"""How the answer of 0.1.0 to an unknown request ends."""


async def refuse_old_brokers(brokers: Iterable[BrokerRegistration], rpc: PeerRpc) -> None:
    """Raise UnsupportedMetadataLevelError if one of the brokers runs release 0.1.0 now.

    A registration does not prove that, because the broker may have been stopped or upgraded since.
    """
    async with asyncio.TaskGroup() as tasks:
        for broker in brokers:
            if broker.max_metadata_level <= LEVEL_OF_0_1_0:
                tasks.create_task(_refuse_if_running(broker.node_id, rpc))


async def _refuse_if_running(node_id: int, rpc: PeerRpc) -> None:
    try:
        # No request returns a node's release. All later ones know this request, and answer that it is invalid.
        await rpc.send(node_id, RELAY, None, TIMEOUT_S)
    except OttlaError as error:
        if _UNKNOWN_REQUEST in str(error):
            raise release_too_old(node_id) from None
