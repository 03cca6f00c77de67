"""Names the full disks in the errors that they may have caused.

A full disk rarely refuses a client itself. It keeps a follower from confirming a record, a coordinator from storing a
commit, or a group from claiming its retry log, and the client only learns that its call has taken too long.
"""

from collections.abc import Callable, Collection

from google.protobuf.message import Message

from ottla.cluster.listeners.grpc.item_errors import item_errors
from ottla.common.disk_space import FULL_DISK_REMEDY, IS_FULL, disk_is_full
from ottla.errors import OttlaError

FullDisks = Callable[[], Collection[int]]
"""Returns the nodes whose disks are full."""


def name_in_error(error: OttlaError, node_ids: Collection[int]) -> None:
    """Add the nodes to the message of a retriable error."""
    if node_ids and error.retriable:
        error.args = (_with_nodes(str(error), node_ids),)


def name_in_response(response: Message, node_ids: Collection[int]) -> None:
    """Add the nodes to the retriable errors of a response's items."""
    for error, _ in item_errors(response):
        if error.retriable:
            error.message = _with_nodes(error.message, node_ids)


def _with_nodes(message: str, node_ids: Collection[int]) -> str:
    return message if IS_FULL in message else f"{message} ({disk_is_full(node_ids)}: {FULL_DISK_REMEDY})"
