"""Collects the error codes of responses."""

from collections.abc import Iterator

from ottla.wire.schema import KafkaMessage


def codes(message: KafkaMessage) -> Iterator[int]:
    """Yield all error codes of a response, including nested ones."""
    for field in message.FIELDS:
        found = getattr(message, field.name)
        if field.name.endswith("error_code") and found:
            yield found
        for each in found if field.array and field.item and found else ():
            yield from codes(each)
