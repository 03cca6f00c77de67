"""A caller must address this node and belong to this cluster."""

import pytest

from ottla.cluster.peers.network import Greeting, check_greeting


@pytest.mark.parametrize(("ours", "theirs"), [("c", "c"), ("", "c"), ("c", ""), ("", "")])
def test_the_right_node_of_the_same_or_a_not_yet_known_cluster_is_welcome(ours: str, theirs: str) -> None:
    assert check_greeting(Greeting(2, 1, theirs), 1, ours) is None


def test_a_call_addressed_to_another_node_is_rejected() -> None:
    """A node that has taken over an address must not get the messages for its previous owner."""
    refusal = check_greeting(Greeting(2, 3, "c"), 1, "c")
    assert refusal is not None
    assert "this is node 1, but node 2 expected node 3" in refusal


def test_another_cluster_is_refused_and_both_are_named() -> None:
    refusal = check_greeting(Greeting(2, 1, "theirs"), 1, "ours")
    assert refusal is not None
    assert "theirs" in refusal
    assert "ours" in refusal
