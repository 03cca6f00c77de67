"""kafka-dump-log on the records of Ottla's share groups, and the error of a cluster that has none yet."""

import pytest

from tests.compat.share import ACCEPT, REJECT, RELEASE, ShareGroup, ShareSession
from tests.compat.target import Target
from tests.compat.tools.test_transactions import output, target, tools
from tests.support.client_cluster import Cluster, cluster

__all__ = ["cluster", "target", "tools"]

pytestmark = [pytest.mark.level("nightly"), pytest.mark.needs("java")]


def test_kafka_dump_log_decodes_members_and_states(tools: list[str], target: Target, cluster: Cluster) -> None:
    def dump(topic: str, option: str) -> str:
        # Kafka's tool takes only files whose name is a number.
        file = cluster.nodes.folder / f"{0:020}.log"
        segments = sorted(cluster.nodes.folder.glob(f"node*/{topic}-*/*.log"))
        file.write_bytes(b"".join(segment.read_bytes() for segment in segments))
        return output(tools, f"DumpLogSegments {option} --files {file}")

    group = ShareGroup(target, 1).started()
    group.joined()
    session = ShareSession(group)
    session.receive()
    session.acknowledge((0, 2, ACCEPT, RELEASE, REJECT))
    states = dump("__share_group_state", "--share-group-state-decoder")
    assert '"startOffset":1,"deliveryCompleteCount":1,' in states
    assert '{"firstOffset":2,"lastOffset":2,"deliveryState":4,"deliveryCount":1}' in states
    members = dump("__consumer_offsets", "--offsets-decoder")
    assert f'"clientId":"oracle","clientHost":"/127.0.0.1","subscribedTopicNames":["{group.topic}"]' in members
    assert f'"topicName":"{group.topic}","partitions":[0,1]' in members
