"""Decodes requests, but refuses those with too many bytes or items without decoding them.

Decoding runs on the event loop: 32 MiB of empty records would block it for seconds and take gigabytes.
"""

import asyncio

from google.protobuf.message import DecodeError, Message

from ottla.cluster.limits.item_limits import TooManyItemsError, check_proto_in_steps
from ottla.kraft.metadata.errors import InvalidRequestError

CHECKED_BYTES = 256 << 10
"""Shorter requests are not checked: they cannot contain many more items than allowed."""


async def decode_request(kind: type[Message], data: object, max_bytes: int) -> Message:
    """Decode the result of a read, which is bytes or EOF. Raises InvalidRequestError, TooManyItemsError."""
    if not isinstance(data, bytes):
        raise InvalidRequestError("the call has ended without its request")
    if len(data) > max_bytes:
        raise TooManyItemsError(
            f"the {kind.DESCRIPTOR.name} has {len(data)} bytes, but the maximum is {max_bytes}: "
            "shorten it, or split it into several requests"
        )
    if len(data) > CHECKED_BYTES:
        for _ in check_proto_in_steps(data, kind):
            await asyncio.sleep(0)
    try:
        return kind.FromString(data)
    except DecodeError:
        name = kind.DESCRIPTOR.full_name
    # Raised here, the error does not refer to the request's bytes through the DecodeError.
    raise InvalidRequestError(f"the request is not a valid {name}: check the client's stubs")
