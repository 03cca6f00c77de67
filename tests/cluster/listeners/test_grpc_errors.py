"""Pins the errors that clients get (I9). A wrong code or flag makes them give up on a retriable error, or duplicate a
write (redpanda #5355, KAFKA-14034).
"""

import importlib
import os
import re
from collections.abc import Iterator
from pathlib import Path

import grpc
import grpc.aio
import pytest

import ottla.cluster.coordination.errors
import ottla.cluster.errors
import ottla.cluster.groups.errors
import ottla.records.errors
import ottla.storage.errors
import ottla.storage.producers.errors
from ottla.cluster.coordination.errors import CoordinatorError
from ottla.cluster.failover.controller_client import ControllerUnavailableError
from ottla.cluster.listeners.grpc.errors import of_code, status_code, to_proto
from ottla.cluster.membership.admission import VoterError
from ottla.errors import ErrorCode, OttlaError
from ottla.v1 import common_pb2 as pb

CODE = grpc.StatusCode
# Error -> (its code, whether a client may simply try again, the status of a call that ends with it)
TABLE = {
    "OffsetOutOfRangeError": (1, False, CODE.OUT_OF_RANGE),
    "CorruptBatchError": (2, True, CODE.DATA_LOSS),
    "UnknownTopicOrPartitionError": (3, True, CODE.NOT_FOUND),
    "OffsetNotAvailableError": (5, True, CODE.UNAVAILABLE),
    "NotLeaderOrFollowerError": (6, True, CODE.UNAVAILABLE),
    "ReplicasTimedOutError": (7, True, CODE.DEADLINE_EXCEEDED),
    "ControllerUnavailableError": (7, True, CODE.DEADLINE_EXCEEDED),
    "NotCaughtUpError": (8, True, CODE.UNAVAILABLE),
    "BatchTooLargeError": (10, False, CODE.INVALID_ARGUMENT),
    "StoppingError": (8, True, CODE.UNAVAILABLE),
    "InternalTopicError": (17, False, CODE.INVALID_ARGUMENT),
    "NotEnoughReplicasError": (19, True, CODE.UNAVAILABLE),
    "EarlierBatchFailedError": (19, True, CODE.UNAVAILABLE),
    "UnfamiliarProducerError": (19, True, CODE.UNAVAILABLE),
    "InvalidRequiredAcksError": (21, False, CODE.INVALID_ARGUMENT),
    "InvalidTimestampError": (32, False, CODE.INVALID_ARGUMENT),
    "ConfigurationError": (40, False, CODE.INVALID_ARGUMENT),
    "InvalidRequestError": (42, False, CODE.INVALID_ARGUMENT),
    "OutOfOrderSequenceError": (45, False, CODE.INVALID_ARGUMENT),
    "InvalidProducerEpochError": (47, False, CODE.INVALID_ARGUMENT),
    "InvalidTransactionStateError": (48, False, CODE.FAILED_PRECONDITION),
    "ConcurrentTransactionsError": (51, True, CODE.UNAVAILABLE),
    "TransactionCoordinatorFencedError": (52, False, CODE.INVALID_ARGUMENT),
    "TransactionalBatchError": (53, False, CODE.PERMISSION_DENIED),
    "LogOfflineError": (56, True, CODE.UNAVAILABLE),
    "DiskFullError": (56, True, CODE.UNAVAILABLE),
    "NoHolesError": (56, False, CODE.UNAVAILABLE),
    "TooManyFilesError": (56, True, CODE.UNAVAILABLE),
    "LogDamagedError": (56, False, CODE.UNAVAILABLE),
    "SegmentDamagedError": (56, True, CODE.UNAVAILABLE),
    "LogChangedError": (56, True, CODE.UNAVAILABLE),
    "CopyAwaitedError": (56, True, CODE.UNAVAILABLE),
    "UnusableCopyError": (56, False, CODE.UNAVAILABLE),
    "UnreadableFileError": (56, False, CODE.UNAVAILABLE),
    "DataDirectoryError": (56, False, CODE.UNAVAILABLE),
    "RetryLogClosedError": (100, False, CODE.NOT_FOUND),
    "TopicRecreatedError": (100, False, CODE.NOT_FOUND),
    "UnknownLeaderEpochError": (75, True, CODE.UNAVAILABLE),
    "UnsupportedCompressionError": (76, False, CODE.INVALID_ARGUMENT),
    "InvalidRecordError": (87, False, CODE.INVALID_ARGUMENT),
    "VoterError": (127, False, CODE.NOT_FOUND),
}
KINDS = {
    kind.__name__: kind
    for found in (
        vars(ottla.cluster.errors),
        vars(ottla.records.errors),
        vars(ottla.storage.errors),
        vars(ottla.storage.producers.errors),
        {"": VoterError, " ": ControllerUnavailableError},
    )
    for kind in found.values()
    if isinstance(kind, type) and issubclass(kind, OttlaError) and kind is not OttlaError
}


def test_the_table_has_every_error_of_the_log_and_its_replication() -> None:
    assert KINDS.keys() == TABLE.keys()


@pytest.mark.parametrize("name", TABLE)
def test_an_error_carries_its_code_and_retriability(name: str) -> None:
    code, retriable, status = TABLE[name]
    error = KINDS[name]("what happened")
    told = to_proto(error)
    assert (told.code, told.retriable, status_code(error)) == (code, retriable, status)
    assert told.retry_after_ms == (OttlaError.retry_after_ms if retriable else 0)
    assert told.message == "what happened"


def test_an_error_carries_the_leader() -> None:
    hint = pb.LeaderHint(leader_id=2, leader_epoch=3, host="h", port=1)
    told = to_proto(ottla.cluster.errors.NotLeaderOrFollowerError("elsewhere", 2, 3), hint)
    assert told.leader == hint


def subclasses(kind: type[OttlaError]) -> Iterator[type[OttlaError]]:
    for child in kind.__subclasses__():
        yield child
        yield from subclasses(child)


def test_the_code_of_every_error_class_has_a_name_for_clients() -> None:
    package = Path(ottla.__path__[0])
    for folder, _, _ in os.walk(package, followlinks=True):
        for file in Path(folder).glob("*.py"):
            # Some other modules cannot be imported without Django's settings or Docker.
            if re.search(r"^class \w+\([^)]*Error", file.read_text(), re.MULTILINE):
                importlib.import_module(".".join(file.relative_to(package.parent).with_suffix("").parts))
    # `to_proto` sends UNKNOWN_SERVER_ERROR as 0.
    codes = {kind.code for kind in subclasses(OttlaError)} - {ErrorCode.UNKNOWN_SERVER_ERROR}
    assert {(f"ERROR_CODE_{code.name}", code.value) for code in codes} - set(pb.ErrorCode.items()) == set()


@pytest.mark.parametrize(
    "kind",
    [
        each
        for module in (ottla.cluster.coordination.errors, ottla.cluster.groups.errors)
        for each in vars(module).values()
        if isinstance(each, type) and issubclass(each, CoordinatorError)
        if each is not CoordinatorError
    ],
    ids=lambda kind: kind.__name__,
)
def test_a_coordinator_error_code_converts_like_its_exception(kind: type[OttlaError]) -> None:
    whole, number = to_proto(kind("said")), of_code(kind.code, "group g")
    assert int(number.code) == int(whole.code) == kind.code.value
    assert pb.ErrorCode.Name(number.code) == f"ERROR_CODE_{kind.code.name}"
    assert (number.retriable, number.retry_after_ms) == (whole.retriable, whole.retry_after_ms)
    assert number.message.startswith("group g: ")


def test_code_zero_is_not_an_error() -> None:
    assert of_code(0, "group g") is None
