"""Reads the topic ids in requests."""

from uuid import UUID

from ottla.kraft.metadata.errors import InvalidRequestError


def optional_topic_id(text: str) -> UUID | None:
    """Return the id, or None if the client has left it out. Raises InvalidRequestError."""
    try:
        return UUID(text) if text else None
    except ValueError:
        raise InvalidRequestError(
            f"{text[:40]!r} is not a topic id: use the one that GetMetadata returns, or omit topic_id"
        ) from None
