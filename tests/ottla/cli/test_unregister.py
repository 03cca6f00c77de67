"""Either listener can unregister a retired node once nothing needs it."""

import pytest

from ottla.errors import ErrorCode
from ottla.local.cluster import LocalCluster
from ottla.wire.messages.unregister_broker import UnregisterBrokerRequest
from tests.compat.target import Target
from tests.ottla.cli.conftest import Ottla

pytestmark = pytest.mark.level("nightly")


def test_each_refusal_names_the_next_command(ottla: Ottla, cluster: LocalCluster) -> None:
    ottla("topics create alone --replica-assignment 3")
    ottla("topics create kept --replica-assignment 3:1:2,1:2:4")
    alive = ottla("cluster unregister 3")
    assert (alive.code, alive.out) == (1, "")
    assert "broker 3 is alive: stop it first" in alive.err
    cluster.kill(3)
    while "is alive" in (voter := ottla("cluster unregister 3")).err:
        pass
    assert "`ottla quorum remove 3`" in voter.err
    ottla("quorum remove 3")
    last = ottla("cluster unregister 3")
    assert last.code == 1
    for command in ("topics reassign alone --move-off 3", "topics elect alone --unclean"):
        assert f"`ottla {command}`" in last.err
        assert ottla(f"{command}{' --yes' * ('elect' in command)}").code == 0
    gone = ottla("cluster unregister 3")
    assert (gone.code, gone.out) == (0, "node 3 is no longer in the cluster\n")
    assert "1 replica is still assigned to it" in gone.err
    assert ottla("topics reassign --move-off 3 --wait").code == 0
    ottla("topics delete alone")
    brokers = ottla("cluster describe --json").facts["brokers"]
    assert [each["node_id"] for each in brokers] == [1, 2, 4]
    assert "there is no broker 3" in ottla("cluster unregister 3").err


def test_kafkas_own_request_does_the_same(ottla: Ottla, cluster: LocalCluster) -> None:
    target = Target(str(cluster.nodes[0].kafka), "unregister")
    request = UnregisterBrokerRequest(broker_id=4)
    alive = target.call(request, 0)
    assert alive.error_code == ErrorCode.INVALID_REQUEST
    assert "broker 4 is alive" in alive.error_message
    ottla("quorum remove 4")
    cluster.kill(4)
    while (answer := target.call(request, 0)).error_code == ErrorCode.INVALID_REQUEST:
        assert "is alive" in answer.error_message
    assert (answer.error_code, answer.error_message) == (ErrorCode.NONE, None)
    assert target.call(request, 0).error_code == ErrorCode.BROKER_ID_NOT_REGISTERED
    target.close()
