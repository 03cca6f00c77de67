"""The public API of Ottla for Python.

`App` calls functions with records. `Producer`, `Consumer` and `Admin` are the lower-level clients; `ottla.sync` has
them without asyncio. `Embedded` runs a cluster in this process.

async with ottla.Producer("localhost:9090") as producer:
    delivery = await producer.send("orders", b"one apple", key=b"apple")
    print(await delivery)
"""

# This module imports nothing, not even `typing`: until `__main__` runs, Ctrl-C prints a traceback.
TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import Any

    __version__: str

    from ottla import sync as sync
    from ottla.app.app import App as App
    from ottla.app.handlers.ack import Ack as Ack
    from ottla.app.handlers.acknowledgment import Acknowledgment as Acknowledgment
    from ottla.app.handlers.dependencies import Depends as Depends
    from ottla.app.handlers.errors import AppError as AppError
    from ottla.app.handlers.errors import DeadLetter as DeadLetter
    from ottla.app.handlers.errors import Drop as Drop
    from ottla.app.handlers.errors import NoReplyError as NoReplyError
    from ottla.app.handlers.errors import PartialFailure as PartialFailure
    from ottla.app.handlers.errors import ReplyError as ReplyError
    from ottla.app.handlers.errors import RetryLater as RetryLater
    from ottla.app.handlers.message import Message as Message
    from ottla.app.router import Router as Router
    from ottla.client.admin import Admin as Admin
    from ottla.client.batches import Delivery as Delivery
    from ottla.client.batches import RecordMetadata as RecordMetadata
    from ottla.client.consumer import Consumer as Consumer
    from ottla.client.errors import AuthenticationError as AuthenticationError
    from ottla.client.errors import BrokerError as BrokerError
    from ottla.client.errors import BufferFullError as BufferFullError
    from ottla.client.errors import ClaimCheckError as ClaimCheckError
    from ottla.client.errors import ClientError as ClientError
    from ottla.client.errors import ClosedError as ClosedError
    from ottla.client.errors import DeliveryTimeoutError as DeliveryTimeoutError
    from ottla.client.errors import ForkedError as ForkedError
    from ottla.client.errors import KeysWouldMoveError as KeysWouldMoveError
    from ottla.client.errors import MisplacedKeyError as MisplacedKeyError
    from ottla.client.errors import NoBrokerError as NoBrokerError
    from ottla.client.errors import NoOffsetError as NoOffsetError
    from ottla.client.errors import OpenTransactionError as OpenTransactionError
    from ottla.client.errors import ProducerFencedError as ProducerFencedError
    from ottla.client.errors import RecordTooLargeError as RecordTooLargeError
    from ottla.client.errors import TlsError as TlsError
    from ottla.client.errors import TransactionAbortedError as TransactionAbortedError
    from ottla.client.errors import UndeliveredError as UndeliveredError
    from ottla.client.errors import UnknownCommitError as UnknownCommitError
    from ottla.client.errors import UnknownOutcomeError as UnknownOutcomeError
    from ottla.client.errors import UnreadableRecordsError as UnreadableRecordsError
    from ottla.client.group_session import RebalanceListener as RebalanceListener
    from ottla.client.offsets import OffsetSpec as OffsetSpec
    from ottla.client.producer import Producer as Producer
    from ottla.client.records import ConsumerRecord as ConsumerRecord
    from ottla.client.records import OffsetAndMetadata as OffsetAndMetadata
    from ottla.client.records import TopicPartition as TopicPartition
    from ottla.client.security.client_config import ClientConfig as ClientConfig
    from ottla.client.security.client_settings import ClientConfigError as ClientConfigError
    from ottla.client.state.change import Change as Change
    from ottla.client.state.state import State as State
    from ottla.client.table.table import Table as Table
    from ottla.client.transactions.transaction import Transaction as Transaction
    from ottla.dead_letters.dead_letters import DeadLetters as DeadLetters
    from ottla.embedded.cluster import Embedded as Embedded
    from ottla.errors import ErrorCode as ErrorCode
    from ottla.errors import OttlaError as OttlaError
    from ottla.retries.core.policy import Exponential as Exponential
    from ottla.retries.core.policy import Retry as Retry
    from ottla.retries.core.retry_topics import RetryTopics as RetryTopics

# Imported on first use, because a broker imports ottla.v1 and does not need the SDK.
_HOMES = {
    "Ack": "ottla.app.handlers.ack",
    "Acknowledgment": "ottla.app.handlers.acknowledgment",
    "Admin": "ottla.client.admin",
    "App": "ottla.app.app",
    "AppError": "ottla.app.handlers.errors",
    "NoReplyError": "ottla.app.handlers.errors",
    "Router": "ottla.app.router",
    "ReplyError": "ottla.app.handlers.errors",
    "AuthenticationError": "ottla.client.errors",
    "BrokerError": "ottla.client.errors",
    "BufferFullError": "ottla.client.errors",
    "Change": "ottla.client.state.change",
    "ClaimCheckError": "ottla.client.errors",
    "ClientConfig": "ottla.client.security.client_config",
    "ClientConfigError": "ottla.client.security.client_settings",
    "ClientError": "ottla.client.errors",
    "ClosedError": "ottla.client.errors",
    "Consumer": "ottla.client.consumer",
    "ConsumerRecord": "ottla.client.records",
    "DeadLetter": "ottla.app.handlers.errors",
    "DeadLetters": "ottla.dead_letters.dead_letters",
    "Delivery": "ottla.client.batches",
    "DeliveryTimeoutError": "ottla.client.errors",
    "UnknownOutcomeError": "ottla.client.errors",
    "Depends": "ottla.app.handlers.dependencies",
    "Drop": "ottla.app.handlers.errors",
    "Embedded": "ottla.embedded.cluster",
    "ErrorCode": "ottla.errors",
    "Exponential": "ottla.retries.core.policy",
    "ForkedError": "ottla.client.errors",
    "Message": "ottla.app.handlers.message",
    "KeysWouldMoveError": "ottla.client.errors",
    "MisplacedKeyError": "ottla.client.errors",
    "NoBrokerError": "ottla.client.errors",
    "NoOffsetError": "ottla.client.errors",
    "OpenTransactionError": "ottla.client.errors",
    "OffsetAndMetadata": "ottla.client.records",
    "OffsetSpec": "ottla.client.offsets",
    "OttlaError": "ottla.errors",
    "PartialFailure": "ottla.app.handlers.errors",
    "Producer": "ottla.client.producer",
    "ProducerFencedError": "ottla.client.errors",
    "RebalanceListener": "ottla.client.group_session",
    "RecordMetadata": "ottla.client.batches",
    "RecordTooLargeError": "ottla.client.errors",
    "Retry": "ottla.retries.core.policy",
    "RetryLater": "ottla.app.handlers.errors",
    "RetryTopics": "ottla.retries.core.retry_topics",
    "State": "ottla.client.state.state",
    "Table": "ottla.client.table.table",
    "TlsError": "ottla.client.errors",
    "TopicPartition": "ottla.client.records",
    "Transaction": "ottla.client.transactions.transaction",
    "TransactionAbortedError": "ottla.client.errors",
    "UndeliveredError": "ottla.client.errors",
    "UnknownCommitError": "ottla.client.errors",
    "UnreadableRecordsError": "ottla.client.errors",
}

__all__ = list(_HOMES)


def __dir__() -> list[str]:
    return sorted([*__all__, "__version__", "sync"])


def __getattr__(name: str) -> Any:
    from importlib import import_module

    if name == "sync":
        return import_module("ottla.sync")
    if name == "__version__":
        from importlib.metadata import version

        return version("ottla")
    home = _HOMES.get(name)
    if home is None:
        raise AttributeError(f"module 'ottla' has no attribute {name!r}")
    return getattr(import_module(home), name)
