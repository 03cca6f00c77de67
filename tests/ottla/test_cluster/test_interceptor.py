"""Nothing stands between clients and a node unless something is intercepted."""

from types import SimpleNamespace
from typing import Any

from ottla.test_cluster.interception import Interception, Reply
from ottla.test_cluster.interceptor import Interceptions, Interceptor


def test_a_node_answers_normally_outside_an_interception() -> None:
    node: Any = SimpleNamespace(
        produce=None, clients=None, lease_expired_s=None, header=None, api_versions=None, connection_lost=None
    )
    listener: Any = SimpleNamespace()
    interceptions = Interceptions()
    listener.dispatcher = interceptions.wrap_responder(1, listener, node)
    assert listener.dispatcher is node
    first, second = Interception("Fetch", Reply()), Interception("Fetch", Reply())
    interceptions.activate(first)
    interceptions.activate(second)
    interceptions.end(first)
    assert isinstance(listener.dispatcher, Interceptor)
    interceptions.end(second)
    assert listener.dispatcher is node
