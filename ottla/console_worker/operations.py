"""Lists the objects whose `@route` methods the worker serves."""

from collections.abc import Sequence

from ottla.cluster.console.worker_protocol import WorkerSettings
from ottla.console_worker.administration.group_controls import GroupControlOperations
from ottla.console_worker.administration.groups import GroupOperations
from ottla.console_worker.administration.offsets import OffsetOperations
from ottla.console_worker.administration.replicas import ReplicaOperations
from ottla.console_worker.administration.topics import TopicOperations
from ottla.console_worker.failures.dead_letter_operations import DeadLetterOperations
from ottla.console_worker.failures.handler_topics import HandlerTopicCache
from ottla.console_worker.failures.retry_operations import RetryOperations
from ottla.console_worker.key_traces import TraceOperations
from ottla.console_worker.lab_load import LabLoads
from ottla.console_worker.messages.record_operations import MessageOperations
from ottla.console_worker.messages.record_viewer import RecordViewer
from ottla.console_worker.messages.search_operations import MessageSearchOperations
from ottla.console_worker.scheduled_records import ScheduledOperations


def worker_operations(bootstrap: Sequence[str], settings: WorkerSettings, viewer: RecordViewer) -> list[object]:
    """Create the objects, without I/O. They serve all users, so their caches need the caller in the key.

    Args:
        bootstrap: The peer listeners of all nodes; the worker keeps this list current. An SDK client that an operation
            creates with it acts as the caller of that request, and must end with the request.
    """
    handler_topics = HandlerTopicCache()
    return [
        LabLoads(bootstrap),
        TopicOperations(bootstrap),
        ReplicaOperations(bootstrap),
        GroupOperations(bootstrap),
        GroupControlOperations(bootstrap),
        OffsetOperations(bootstrap),
        RetryOperations(bootstrap, handler_topics, viewer),
        DeadLetterOperations(bootstrap, handler_topics, viewer),
        MessageSearchOperations(bootstrap, viewer, settings),
        MessageOperations(bootstrap, viewer),
        ScheduledOperations(bootstrap, viewer),
        TraceOperations(bootstrap, viewer),
    ]
