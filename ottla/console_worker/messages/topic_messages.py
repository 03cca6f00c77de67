"""Finds the Protobuf message of a topic's values: the topic names it, and the node's descriptor set defines it."""

import asyncio
from collections.abc import Mapping, Sequence
from pathlib import Path

from ottla.console_worker.messages.masking import named_topics
from ottla.kraft.metadata.errors import InvalidRequestError
from ottla.payloads.errors import PayloadError
from ottla.payloads.protobuf_files import read_message_types
from ottla.payloads.protobuf_json import MessageType, MessageTypes
from ottla.records.record import Header
from ottla.retries.core.dead_letter_records import PREFIX, READ_FROM
from ottla.retries.topic_names import DEAD_LETTERS

SET_KEY = "console.protobuf.descriptor.set"


class TopicMessages:
    """Owns the loaded descriptor set, and the names that the node has last sent."""

    def __init__(self, location: str) -> None:
        self._location = location
        self._names: Mapping[str, str] = {}
        self._types: MessageTypes | str = f"{SET_KEY} is not set on this node"
        """Or why there are none."""
        self._loaded_version: object = None
        self._loading = asyncio.Lock()

    async def use_names(self, names: Mapping[str, str]) -> None:
        """Take the message of each topic, and read the descriptor set if it has changed."""
        async with self._loading:
            if names and self._location:
                await asyncio.to_thread(self._load_if_changed)
            self._names = names

    def message_name(self, topic: str, headers: Sequence[Header] = ()) -> str:
        """Return "" if the values are not Protobuf. A dead letter has the message of the topic that it comes from."""
        if topic in self._names or not topic.endswith(f".{DEAD_LETTERS}"):
            return self._names.get(topic, "")
        origins = named_topics(headers, f"{PREFIX}original-topic", READ_FROM)
        return next((self._names[origin] for origin in origins if origin in self._names), "")

    def find_message(self, name: str) -> MessageType:
        """Raises PayloadError."""
        if isinstance(self._types, str):
            raise PayloadError(f"the topic's values are {name}, but {self._types}")
        return self._types.find_message(name)

    def encode(self, name: str, text: str) -> bytes:
        """Return the Protobuf for JSON that a user has typed. Raises InvalidRequestError."""
        try:
            return self.find_message(name).encode(text)
        except PayloadError as error:
            raise InvalidRequestError(str(error)) from None

    def _load_if_changed(self) -> None:
        path = Path(self._location)
        try:
            status = path.stat()
            version = (status.st_ino, status.st_ctime_ns, status.st_size)
        except OSError as error:
            self._types, self._loaded_version = f"the file of {SET_KEY} cannot be read: {error.strerror}", None
            return
        if version != self._loaded_version:
            try:
                self._types = read_message_types(path)
            except PayloadError as error:
                self._types = f"{SET_KEY} is unusable: {error}"
            self._loaded_version = version
