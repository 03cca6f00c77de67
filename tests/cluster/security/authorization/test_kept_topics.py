"""DeleteGroups names only the topics that its caller may describe."""

import pytest

from ottla.kraft.metadata.acls import Operation
from ottla.v1 import groups_pb2 as pb
from tests.cluster.security.authorization.secured import GROUP, TOPIC, allow, secured_node


@pytest.mark.virtual_time
async def test_a_topic_that_the_caller_may_not_describe_is_not_named() -> None:
    async with secured_node() as node:
        for topic in ("billing.dead-letters", "billing.secret.retry-log"):
            await node.create(topic)
        await node.set_acls(
            [allow(Operation.DELETE, GROUP, "billing"), allow(Operation.DESCRIBE, TOPIC, "billing.dead-letters")]
        )
        (group,) = (await node.call_grpc("DeleteGroups", pb.DeleteGroupsRequest(group_ids=["billing"]))).groups
        assert [topic.name for topic in group.kept_topics] == ["billing.dead-letters"]
