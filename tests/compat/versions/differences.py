"""The known differences between Ottla's outcomes and those in kafka.json."""

import re
from typing import NamedTuple

from tests.compat.target import CLOSED
from tests.compat.versions.sweep import NO_RESPONSE, Case

KAFKA_FAILS = re.compile(f"UNKNOWN_SERVER_ERROR|{NO_RESPONSE}")
"""Kafka fails on some odd requests. Ottla may give any proper response to those."""
FAILS = re.compile(f"{KAFKA_FAILS.pattern}|{CLOSED}")


class Difference(NamedTuple):
    """names: a regular expression for the names of the cases. mark: one that Ottla's outcome must contain."""

    names: str
    mark: str
    reason: str

    def explains(self, case: Case, outcome: str) -> bool:
        """Whether this is the difference that a case has."""
        return bool(re.fullmatch(self.names, case.name) and re.search(self.mark, outcome))


LENIENT = "Ottla serves a request that Kafka refuses, because its meaning is clear"
OTHER_ERROR = "both refuse the request, with different codes"
SHAPE = "both responses have no partition, but only one of them names the topic"
DIFFERENCES = (
    Difference("LIST_OFFSETS .*: twice", "partitions.NONE", LENIENT),
    Difference("(INCREMENTAL_ALTER_CONFIGS resources|ALTER_CLIENT_QUOTAS entries): twice", r"\.NONE", LENIENT),
    Difference("CREATE_PARTITIONS topics(: twice|.assignments: no items)", "results.NONE", LENIENT),
    Difference("LEAVE_GROUP members: twice", "members.NONE", LENIENT),
    Difference("SYNC_GROUP protocol_(name|type): null", "^NONE$", LENIENT),
    Difference("API_VERSIONS client_software_.*", "^NONE$", LENIENT),
    Difference("METADATA topics.name: null", "INVALID_TOPIC_EXCEPTION", OTHER_ERROR),
    Difference("DELETE_TOPICS topics.name: null", "UNKNOWN_TOPIC_ID", OTHER_ERROR),
    Difference(".*_CONFIGS resources.resource_name: .*", "UNKNOWN_TOPIC_OR_PARTITION", OTHER_ERROR),
    Difference("DESCRIBE_TOPIC_PARTITIONS topics.name: .*", "UNKNOWN_TOPIC_OR_PARTITION", OTHER_ERROR),
    Difference("(OFFSET_DELETE group_id|CONSUMER_GROUP_DESCRIBE group_ids): empty", "GROUP_ID_NOT_FOUND", OTHER_ERROR),
    Difference("CONSUMER_GROUP_HEARTBEAT group_id: empty", "INVALID_GROUP_ID", OTHER_ERROR),
    Difference("ALTER_USER_SCRAM_CREDENTIALS deletions: twice", "DUPLICATE_RESOURCE", OTHER_ERROR),
    Difference(
        r"(LIST_OFFSETS|(TXN_)?OFFSET_COMMIT|DELETE_RECORDS) topics.partitions: no items", r"partitions=\[\]", SHAPE
    ),
    Difference("OFFSET_FETCH .*partition_indexes: no items", r"topics=\[\]", SHAPE),
    Difference("ELECT_LEADERS topic_partitions(: null|.partitions: no items)", r"results=\[\]", SHAPE),
    Difference("ALTER_PARTITION_REASSIGNMENTS topics.partitions: no items", r"responses=\[\]", SHAPE),
    Difference("FETCH topics.topic: .*", "UNKNOWN_TOPIC.*aborted_transactions=null", "after an error, Kafka has []"),
    Difference("WRITE_TXN_MARKERS markers.topics.*: no items", r"=\[\]", SHAPE),
    Difference("WRITE_TXN_MARKERS .*", "INVALID_TXN_STATE", "there is no open transaction to abort"),
    Difference("WRITE_TXN_MARKERS markers.transaction_result: .*", "INVALID_REQUEST", "only a coordinator commits"),
    Difference("PRODUCE transactional_id: .*", "INVALID_TXN_STATE", "Kafka writes the batch outside the transaction"),
    Difference(".*transactional_id(_pattern)?: longest", "INVALID_REQUEST|INVALID_REGULAR", "Ottla limits the length"),
    Difference("CREATE_ACLS creations.host: empty", "INVALID_REQUEST", "the rule could never match"),
    Difference("ALTER_CLIENT_QUOTAS entries.entity: twice", "INVALID_REQUEST", "Kafka ignores one of the two names"),
    Difference(
        "(CREATE_ACLS|ALTER_USER_SCRAM_CREDENTIALS|CONSUMER_GROUP_HEARTBEAT) .*: longest",
        "INVALID_REQUEST|UNACCEPTABLE_CREDENTIAL|INVALID_REGULAR_EXPRESSION",
        "Ottla limits the length of what it stores",
    ),
    Difference(".*SHARE_.*group_id: longest", "INVALID_GROUP_ID", "the id is a part of each stored state"),
    Difference("SHARE_GROUP_HEARTBEAT (rack_id|subscribed_topic_names): longest", "INVALID_REQUEST", "they are stored"),
    Difference("SHARE_(FETCH|ACKNOWLEDGE) group_id: empty", "INVALID_REQUEST", OTHER_ERROR),
    Difference("SHARE_.*acknowledgement_batches: twice", "INVALID_REQUEST", OTHER_ERROR),
    Difference("SHARE_.* topics(.partitions)?: twice", "INVALID_REQUEST", "Kafka ignores one of the acknowledgements"),
    Difference("SHARE_ACKNOWLEDGE .*batches: no items", "partitions.NONE", "Kafka leaves the partition out"),
    Difference("ALTER_SHARE_GROUP_OFFSETS topics.partitions: no items", r"responses=\[\]", SHAPE),
    Difference(
        "DESCRIBE_QUORUM .*",
        "topics.partitions.NONE",
        "every request gets the only quorum, and no addresses, because voters do not use the Kafka protocol",
    ),
)
