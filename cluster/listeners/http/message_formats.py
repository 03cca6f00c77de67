"""The two formats of messages over HTTP: binary protobuf, and its JSON mapping for people and scripts.

All methods may run in a thread. That does not always relieve the event loop, since a single C call holds the GIL. So
the size and the number of items of a body are limited to what such a call processes in 50 ms.
"""

import zlib

import msgspec
from google.protobuf import json_format
from google.protobuf.message import DecodeError, Message

from ottla.cluster.limits.item_limits import Body, TooManyItemsError, check_json, check_proto
from ottla.cluster.listeners.http.json_messages import read_json
from ottla.cluster.settings.memory_shares import LARGEST_REQUEST_BYTES
from ottla.kraft.metadata.errors import InvalidRequestError

JSON_BYTES_MAX = 8 << 20
GZIP = 16 + zlib.MAX_WBITS


class ProtobufFormat:
    """Binary protobuf, as over gRPC."""

    content_type = "application/proto"
    max_bytes = LARGEST_REQUEST_BYTES

    def read[M: Message](self, kind: type[M], body: Body) -> M:
        """Decode a message. Raises InvalidRequestError, TooManyItemsError."""
        check_proto(body, kind)
        try:
            return kind.FromString(bytes(body))
        except DecodeError:
            raise InvalidRequestError(f"the body is not a valid {kind.DESCRIPTOR.full_name}") from None

    def write(self, message: Message) -> bytes:
        """Encode a message."""
        return message.SerializeToString()


class JsonFormat:
    """Protobuf's JSON mapping, for curl and scripts."""

    content_type = "application/json"
    max_bytes = JSON_BYTES_MAX

    def read[M: Message](self, kind: type[M], body: Body) -> M:
        """Decode a message. Raises InvalidRequestError, TooManyItemsError."""
        check_json(body)
        return read_json(kind, body)

    def write(self, message: Message) -> bytes:
        """Encode a message, including zeros: a client that reads an offset should find it."""
        fields = json_format.MessageToDict(message, always_print_fields_with_no_presence=True)
        return msgspec.json.encode(fields) + b"\n"


MessageFormat = JsonFormat | ProtobufFormat
FORMS: dict[str, MessageFormat] = {form.content_type: form for form in (JsonFormat(), ProtobufFormat())}


def unzipped(body: Body, max_bytes: int) -> bytes:
    """Decompress a gzip body, but no more than `max_bytes`. Raises InvalidRequestError, TooManyItemsError."""
    decompressor = zlib.decompressobj(GZIP)
    try:
        data = decompressor.decompress(body, max_bytes + 1)
    except zlib.error as error:
        raise InvalidRequestError(f"the body is not compressed with gzip: {error}") from None
    if len(data) > max_bytes:
        raise TooManyItemsError(f"the decompressed body exceeds {max_bytes} bytes: split it into several requests")
    if not decompressor.eof or decompressor.unused_data:
        raise InvalidRequestError("the body is not a single complete gzip member")
    return data
