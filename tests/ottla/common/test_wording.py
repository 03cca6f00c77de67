"""Numbers agree with their nouns and verbs."""

from ottla.common.wording import counted, named_nodes


def test_only_one_is_singular() -> None:
    assert [counted(count, "broker") for count in (0, 1, 1200)] == ["0 brokers", "1 broker", "1,200 brokers"]
    assert [counted(count, "batch is", "batches are") for count in (1, 2)] == ["1 batch is", "2 batches are"]


def test_nodes_are_named_in_order_with_their_verb() -> None:
    assert named_nodes([2]) == "node 2"
    assert named_nodes([2], "is", "are") == "node 2 is"
    assert named_nodes([10, 2, 1], "is", "are") == "nodes 1, 2 and 10 are"
