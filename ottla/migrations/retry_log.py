"""The records of parking logs, as retry logs were called before formats had versions. Pure."""

from collections.abc import Sequence

_Header = tuple[str, bytes | None]
_PREFIX = "ottla-parking-"
_FIELDS = 8
"""So many headers precede those of the copied record."""


def with_retry_headers(headers: Sequence[_Header]) -> Sequence[_Header]:
    """Convert the headers of a parking log's record. A later record never begins with one of these."""
    if not headers or headers[0][0] != f"{_PREFIX}kind":
        return headers
    fields = {name.removeprefix(_PREFIX): value for name, value in headers[:_FIELDS]}
    fields["dead_letter"] = fields.pop("letter", None)
    if fields["kind"] == b"parked":
        fields["kind"] = b"retry"
    return [*((f"ottla-retry-{name}", value) for name, value in fields.items()), *headers[_FIELDS:]]
