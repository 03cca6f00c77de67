"""Applies `console.masking.rules`. Everything that shows, searches or exports records sees only the masked result."""

import re
from collections.abc import Sequence
from decimal import Decimal
from fnmatch import fnmatchcase
from functools import lru_cache
from typing import Any

from ottla.cluster.settings.masking_rules import MaskingRule, compile_masking_pattern
from ottla.console_worker.messages.payloads import STRUCTURED, Payload, text_or_bytes
from ottla.records.record import Header
from ottla.retries.core.dead_letter_records import DECISION, PREFIX, READ_FROM
from ottla.retries.core.message_id import RETRY_ORIGIN
from ottla.retries.topic_names import DEAD_LETTERS, RETRY_LOG

MASKED = "***"
DEPTH_MAX = 64
ORIGINS_MAX = 8
HIDDEN = Payload(
    "hidden", None, note="Hidden: a masking rule applies, and the console cannot mask parts of this value."
)

_RETRY_TOPIC = re.compile(r"(.+)(-retry(-\d+)?|-dlt|\.DLT)")
_SHORTENED_RETRY_LOG = re.compile(rf".*-[0-9a-f]{{8}}\.{RETRY_LOG}")
_FAILURE_HEADERS = ("exception-message", "exception-stacktrace", "ottla-retry-reason")
"""The message of an exception often quotes the value."""


class ValueMask:
    """Masks values by all the rules that apply to one topic."""

    def __init__(self, rules: Sequence[MaskingRule]) -> None:
        self._hides_all = any(not rule.fields and not rule.patterns for rule in rules)
        self._fields = {_plain_name(field) for rule in rules for field in rule.fields}
        self._patterns = [compile_masking_pattern(pattern) for rule in rules for pattern in rule.patterns]

    def mask_value(self, value: Payload) -> Payload:
        """Return the value without the masked parts. A value whose parts cannot be told apart is hidden."""
        if value.format == "null":
            return value
        if self._hides_all:
            return HIDDEN
        if value.format == "text" and not self._fields:
            return Payload("text", self._mask_patterns(value.content))
        if value.format in STRUCTURED and (not self._fields or _has_field_names(value.content)):
            return value._replace(content=self._mask_part(value.content, 0), source=None)
        return HIDDEN

    def mask_quotation(self, text: str) -> str:
        """Mask text that may quote a value in any form, such as the message of an exception."""
        return MASKED if text and (self._hides_all or self._fields) else self._mask_patterns(text)

    def mask_header(self, header: Header) -> Header:
        """Mask a header's name and value. The value is hidden if the name is that of a field."""
        name, data = header
        return self._mask_patterns(name), None if data is None else self._mask_header_value(name, data)

    def _mask_header_value(self, name: str, data: bytes) -> bytes:
        if _plain_name(name) in self._fields:
            return MASKED.encode()
        if name.endswith(_FAILURE_HEADERS):
            return self.mask_quotation(data.decode(errors="replace")).encode()
        value = text_or_bytes(data)
        return self._mask_part(value.content, 0).encode() if value.format == "text" else data

    def _mask_part(self, part: Any, depth: int) -> Any:
        if depth > DEPTH_MAX or isinstance(part, bytes):
            return MASKED
        if isinstance(part, dict):
            return {
                self._mask_patterns(name): MASKED
                if _plain_name(name) in self._fields
                else self._mask_part(value, depth + 1)
                for name, value in part.items()
            }
        if isinstance(part, list | tuple):
            return [self._mask_part(item, depth + 1) for item in part]
        if isinstance(part, str):
            # This may be JSON inside of a string.
            is_nested = self._fields and part.lstrip()[:1] in ("{", "[")
            return MASKED if is_nested else self._mask_patterns(part)
        if isinstance(part, int | float | Decimal) and self._mask_patterns(str(part)) != str(part):
            return MASKED
        return part

    def _mask_patterns(self, text: str) -> str:
        """Find all matches first: a replacement by one pattern could keep another from matching."""
        spans = sorted(match.span() for pattern in self._patterns for match in pattern.finditer(text) if match.group())
        parts, position = list[str](), 0
        for start, end in spans:
            if start >= position:
                parts += (text[position:start], MASKED)
            position = max(position, end)
        return "".join((*parts, text[position:]))


class TopicMasks:
    """Finds the mask for the records of a topic, also where they are copies in retry and dead-letter topics."""

    def __init__(self, rules: Sequence[MaskingRule]) -> None:
        self._rules = rules
        self._mask_of_topics = lru_cache(maxsize=256)(self._create_mask)

    def find_mask(self, topic: str, headers: Sequence[Header] = ()) -> ValueMask | None:
        """Return the mask of a record; None if no rule applies."""
        if not self._rules:
            return None
        origins = [topic]
        # An edited dead letter does not name the topic that the group has read.
        if topic.endswith(f".{DEAD_LETTERS}") and all(name != DECISION for name, _ in headers):
            sources = named_topics(headers, f"{PREFIX}original-topic", READ_FROM)
            origins = sources if 0 < len(sources) <= ORIGINS_MAX else origins
        # A retry topic can have any suffix, so only its records name the main topic.
        return self._mask_of_topics(topic, (*origins, *named_topics(headers, f"{RETRY_ORIGIN}topic")[:ORIGINS_MAX]))

    def _create_mask(self, topic: str, origins: Sequence[str]) -> ValueMask | None:
        rules = [
            rule
            for rule in self._rules
            if fnmatchcase(topic, rule.topics) or any(_covers(rule, origin) for origin in origins)
        ]
        return ValueMask(rules) if rules else None


def named_topics(headers: Sequence[Header], *names: str) -> list[str]:
    """Return the topics in the headers with these names."""
    return [data.decode(errors="replace").partition(" ")[0][:256] for name, data in headers if data and name in names]


def _covers(rule: MaskingRule, topic: str) -> bool:
    """Whether a topic may contain records of the rule's topics. If its name does not tell, every rule applies."""
    if topic.startswith("__") or topic.endswith(f".{DEAD_LETTERS}") or _SHORTENED_RETRY_LOG.fullmatch(topic):
        return True
    if fnmatchcase(topic, rule.topics):
        return True
    if topic.endswith(f".{RETRY_LOG}"):
        # The name is group.topic, and both can contain dots.
        parts = topic.split(".")[1:-1]
        sources = [".".join(parts[first:]) for first in range(len(parts))]
        # The retry log of a retry log has too many readings.
        return topic.count(f".{RETRY_LOG}") > 1 or any(_covers(rule, source) for source in sources)
    match = _RETRY_TOPIC.fullmatch(topic)
    return match is not None and _covers(rule, match[1])


def _has_field_names(content: Any) -> bool:
    return isinstance(content, dict) or (isinstance(content, list) and all(isinstance(item, dict) for item in content))


def _plain_name(name: str) -> str:
    """Return the same for card_number, card-number and cardNumber."""
    return name.replace("_", "").replace("-", "").lower()
