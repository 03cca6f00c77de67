"""Decodes requests, but refuses those with too many items without decoding them.

Decoding runs on the event loop: 32 MiB of empty records would block it for seconds and take gigabytes.
"""

from google.protobuf.message import DecodeError, Message

from ottla.cluster.limits.item_limits import check_proto_in_steps
from ottla.common.rounds import yield_to_loop
from ottla.kraft.metadata.errors import InvalidRequestError

CHECKED_BYTES = 256 << 10
"""Shorter requests are not checked: they cannot contain many more items than allowed."""


async def decode_request[T: Message](kind: type[T], data: bytes | None) -> T:
    """Decode the result of a read. Raises InvalidRequestError, TooManyItemsError."""
    if data is None:
        raise InvalidRequestError("the call has ended without its request")
    if len(data) > CHECKED_BYTES:
        for _ in check_proto_in_steps(data, kind):
            await yield_to_loop()
    try:
        return kind.FromString(data)
    except DecodeError:
        name = kind.DESCRIPTOR.full_name
    # Raised here, the error does not refer to the request's bytes through the DecodeError.
    raise InvalidRequestError(f"the request is not a valid {name}: check the client's stubs")
