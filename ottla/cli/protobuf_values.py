"""The options --proto and --message, with which commands show and take Protobuf values as JSON."""

import base64
import math
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any

import msgspec
import typer

from ottla.cli.terminal import echo
from ottla.client.errors import ClientError

if TYPE_CHECKING:
    from ottla.payloads.protobuf_json import MessageType

Proto = Annotated[
    list[Path] | None,
    typer.Option(
        "--proto",
        metavar="FILE",
        help="Values are Protobuf, written as JSON: a .proto file or a descriptor set. Can be repeated.",
    ),
]
ProtoPath = Annotated[
    list[Path] | None,
    typer.Option(
        "--proto-path",
        metavar="FOLDER",
        exists=True,
        file_okay=False,
        help="With --proto: a folder in which imports are looked up first. Can be repeated.",
    ),
]
MessageName = Annotated[
    str, typer.Option("--message", metavar="NAME", help="With --proto: the message of the values, such as shop.Order.")
]


def chosen_values(proto: list[Path] | None, roots: list[Path] | None, name: str) -> ProtobufValues | None:
    """Return what the options name; None without them. Exits if they are invalid."""
    if not (proto or roots or name):
        return None
    if not proto or not name:
        raise typer.BadParameter("give both --proto and --message, as in --proto shop.proto --message shop.Order")
    from ottla.payloads.protobuf_files import read_message_types

    return ProtobufValues(read_message_types(*proto, roots=roots or ()).find_message(name))


class ProtobufValues:
    """Converts the values of one command, and reports on standard error what JSON cannot show."""

    def __init__(self, message: MessageType) -> None:
        self._message = message
        self._has_reported_unknown = False
        self.bytes_max: float = math.inf
        """The limit of the topic. `encode` gives up as soon as a value exceeds it."""

    def as_fields(self, value: bytes | None, place: str) -> dict[str, Any]:
        """Return `value` and the fields that describe it, for a line of JSON. It is bytes if it does not decode."""
        from ottla.payloads.errors import PayloadError

        if value is None:
            return {"value": None}
        try:
            content, has_unknown_fields = self._message.decode(value)
        except PayloadError as error:
            echo(f"ottla: the value of {place} is shown as bytes: {error}", err=True)
            return {"value": {"base64": base64.b64encode(value).decode()}}
        fields = {"value": content, "message": self._message.name}
        if has_unknown_fields and not self._has_reported_unknown:
            self._has_reported_unknown = True
            echo(
                f"ottla: the value of {place} has fields that {self._message.name} lacks, and so may later ones. They "
                "are not shown: check --message, or use a newer --proto",
                err=True,
            )
        return fields | {"unknown_fields": True} if has_unknown_fields else fields

    def searched_text(self, value: bytes) -> bytes:
        """Return the JSON of a value, or the value itself if it does not decode."""
        from ottla.payloads.errors import PayloadError

        try:
            return msgspec.json.encode(self._message.decode(value).content)
        except PayloadError:
            return value

    def encode(self, text: bytes) -> bytes:
        """Return the Protobuf for some JSON. Raises ClientError."""
        from ottla.payloads.errors import PayloadError
        from ottla.payloads.json_to_protobuf import TooLargeError

        try:
            return self._message.encode(text, self.bytes_max)
        except TooLargeError as error:
            raise ClientError(
                f"{error}, the limit of the topic: make it smaller, compress it with -z, or raise the topic's "
                "max.message.bytes"
            ) from None
        except PayloadError as error:
            raise ClientError(str(error)) from None
