"""Intended or known differences from Apache Kafka: scenario -> (answer, why)."""

from typing import Any

from tests.compat.oracle import recorded

UNKNOWN, NOT_LEADER = "UNKNOWN_TOPIC_OR_PARTITION", "NOT_LEADER_OR_FOLLOWER"


def _changed(scenario: str, *changes: tuple[int | str, Any]) -> Any:
    """Return Kafka's recorded answer with the elements at some indexes or keys replaced."""
    answer = recorded()[scenario]
    for place, element in changes:
        answer[place] = element
    return answer


def _refused(fetch_error: str, acknowledge_error: str, *names_leader: bool) -> Any:
    """Return the answer for a partition whose ShareFetch and ShareAcknowledge fail."""
    return [["NONE", [fetch_error, "NONE", {}]], list(names_leader), ["NONE", acknowledge_error]]


DIFFERENCES: dict[str, tuple[Any, str]] = {
    "produce: an unknown compression": (
        ["UNSUPPORTED_COMPRESSION_TYPE", -1],
        "Kafka stumbles; the code that is meant for this is told",
    ),
    "produce: a first sequence that is not 0": (
        ["NOT_ENOUGH_REPLICAS", -1],
        "an unfamiliar producer is taken when it sends again: what it sent before may still be on its way",
    ),
    "fetch: from a follower": (
        _changed("fetch: from a follower", (2, ["NONE", ["OFFSET_NOT_AVAILABLE", -1, -1, False]])),
        "a follower cannot tell a reader that is ahead of it from one that is lost: the leader can",
    ),
    "fetch: a session": (
        _changed("fetch: a session", (4, ["forget", "NONE", True])),
        "a session without partitions stays until it is closed or pushed out",
    ),
    "delete offsets": (
        [["GROUP_ID_NOT_FOUND", []], ["NONE", ["NONE"]], *[["GROUP_ID_NOT_FOUND", []]] * 3],
        "a group that has neither members nor positions any more is gone at once, not at the next clean-up",
    ),
    # The second change: DescribeGroups also describes KIP-848 groups.
    "bridge: a new member among classic ones": (
        _changed(
            "bridge: a new member among classic ones", (9, ["ILLEGAL_GENERATION"]), (-2, ["NONE", "Stable", "consumer"])
        ),
        "nobody commits with the generation that it had before its last join (KIP-1251 is not there yet)",
    ),
    "bridge: refusals": (
        _changed("bridge: refusals", (12, ["ILLEGAL_GENERATION"]), (13, "UNKNOWN_MEMBER_ID")),
        "as above; and an id belongs to one protocol: who changes it joins as somebody else",
    ),
    "bridge: ids that are not known": (
        _changed("bridge: ids that are not known", (2, "UNKNOWN_MEMBER_ID")),
        "as above",
    ),
    "bridge: back to classic": (
        _changed("bridge: back to classic", (10, "UNKNOWN_MEMBER_ID")),
        "a member that was taken out is told so and joins again, which upgrades the group",
    ),
    "bridge: a static member changes its protocol": (
        _changed("bridge: a static member changes its protocol", (7, "UNKNOWN_MEMBER_ID")),
        "as above",
    ),
    "create: the defaults": ([["NONE", 1, 3]], "the default replication factor is 3"),
    "alter configs": (
        _changed("alter configs", (9, ["INVALID_REQUEST"]), (12, [UNKNOWN]), (13, ["NONE"])),
        "an unknown operation is told as such; settings can be made for a broker that is to come",
    ),
    "describe topic configs": (_changed("describe topic configs", (4, [UNKNOWN, []])), "no topic has a bad name"),
    "describe broker configs": (
        ["NONE", "BROKER_ID_NOT_REGISTERED", "BROKER_ID_NOT_REGISTERED", "NONE"],
        "any broker answers for any other, and says when there is none",
    ),
    "dynamic broker settings": (
        _changed("dynamic broker settings", (1, ["log.cleaner.threads", ["INVALID_CONFIG"], ["NONE"]])),
        "a wrong value is told as such",
    ),
    "throttled rate": (
        [["INVALID_CONFIG"] if each == ["INVALID_REQUEST"] else each for each in recorded()["throttled rate"]],
        "a wrong value is told as such",
    ),
    "elect leaders": (_changed("elect leaders", (4, ["INVALID_REQUEST", []])), "the whole request is refused"),
    "transactions: EndTxn 5": (
        _changed("transactions: EndTxn 5", ("opposite of abort", ["PRODUCER_FENCED", False, -1])),
        "a commit that loses against the timeout looks the same, and must not get INVALID_TXN_STATE (KAFKA-20785)",
    ),
    **{
        name: (
            _changed(name, ("pending, all topics", ["NONE", [[0, -1, "", "UNSTABLE_OFFSET_COMMIT"]]])),
            "Kafka leaves out a partition whose first offset is pending, although the client asks for stable offsets",
        )
        for name in (f"transactions: TxnOffsetCommit {version}" for version in range(6))
    },
    **{
        name: (
            _changed(
                name,
                ("abort", ["NONE", ["NONE", 2, 2, [], 2], [[2, 0, False, -1]]]),
                *(("again", "INVALID_TXN_STATE"), ("an old coordinator", "NONE"), ("commit", "INVALID_REQUEST")),
            ),
            "only operators send it: they may abort an open transaction, but not commit one or fence its coordinator",
        )
        for name in ("transactions: WriteTxnMarkers 1", "transactions: WriteTxnMarkers 2")
    },
    **{
        name: (
            _changed(
                name,
                ("an unknown topic", _refused("UNKNOWN_TOPIC_ID", "UNKNOWN_TOPIC_ID")),
                ("a follower", _refused(NOT_LEADER, NOT_LEADER, True)),
                ("an unknown group", _refused(UNKNOWN, "INVALID_RECORD_STATE")),
                ("a topic that the group does not have", _refused(UNKNOWN, "INVALID_RECORD_STATE")),
            ),
            "Kafka fails on three of these fetches, and calls each partition unknown for which it has loaded no locks",
        )
        for name in ("share groups: wrong partitions 1", "share groups: wrong partitions 2")
    },
    "share groups: acquire modes": (
        _changed("share groups: acquire modes", ("an unknown mode", ["INVALID_REQUEST"])),
        "Kafka fails on an unknown mode",
    ),
    "share groups: the latest offset": (
        ["NONE", [[0, "NONE", 3, 0]]],
        "the start offset is stored before a member gets the partition, so a failover skips no records",
    ),
    "share groups: the wrong coordinator": (
        _changed("share groups: the wrong coordinator", ("offsets", ["NOT_COORDINATOR", []])),
        "only the coordinator knows which partitions a group has, and clients send the request to it",
    ),
    "share groups: other kinds of groups": (
        _changed(
            "share groups: other kinds of groups", ("OffsetCommit", [["ILLEGAL_GENERATION"], ["GROUP_ID_NOT_FOUND"]])
        ),
        "clients expect GROUP_ID_NOT_FOUND only from OffsetCommit 9 on",
    ),
}
