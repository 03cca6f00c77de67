"""Parses `console.masking.rules`. The node checks them when it starts, and its console worker applies them."""

from typing import Any

import msgspec

from ottla.cluster.errors import ConfigurationError

EXAMPLE = '[{"topics": "payments*", "fields": ["card"], "patterns": ["[0-9]{16}"]}]'


class MaskingRule(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """Names what the console must not show of some topics' values. Without fields and patterns, it hides them whole."""

    topics: str
    """A name, in which `*` stands for any text."""
    fields: tuple[str, ...] = ()
    """Names of fields at any depth."""
    patterns: tuple[str, ...] = ()
    """Regular expressions in RE2's syntax."""


def parse_masking_rules(text: str) -> list[MaskingRule]:
    """Return the rules of the setting. Raises ConfigurationError."""
    try:
        rules = msgspec.json.decode(text.strip() or "[]", type=list[MaskingRule])
    except msgspec.DecodeError as error:
        raise ConfigurationError(f"console.masking.rules is invalid ({error}): write JSON like {EXAMPLE}") from None
    for rule in rules:
        for pattern in rule.patterns:
            compile_masking_pattern(pattern)
    return rules


def compile_masking_pattern(pattern: str) -> Any:
    """Return a pattern that matches in linear time. Raises ConfigurationError."""
    import re2

    options = re2.Options()
    options.log_errors = False
    try:
        return re2.compile(pattern, options)
    except re2.error as error:
        raise ConfigurationError(
            f"console.masking.rules has the invalid pattern {pattern!r} ({error}): use RE2's syntax"
        ) from None
