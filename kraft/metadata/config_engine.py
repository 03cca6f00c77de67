"""Defines configuration keys by msgspec Structs: parsing, allowed ranges in words, suggestions for unknown keys.

A field `min_insync_replicas: Annotated[int, Meta(ge=1, description=...)] = 1` is the key `min.insync.replicas`. Its
type and Meta define the validation, its description is the documentation. A string with a pattern is a list, and its
title describes the allowed items.
"""

import re
from collections.abc import Iterable, Mapping, Sequence
from functools import lru_cache
from typing import Annotated, Any, Literal, get_args, get_origin, get_type_hints

import msgspec
from msgspec import Meta, Struct

from ottla.common.setting_names import intended_key
from ottla.common.text_files import THOUSANDS, ambiguity
from ottla.kraft.metadata.errors import InvalidConfigError
from ottla.object_store.urls import normalized_url

INT64_MIN = -(2**63)
INT64_MAX = 2**63 - 1
INT32_MAX = 2**31 - 1
KEY_LENGTH_MAX = 100
"""The maximum length of a key that is compared with the known ones, which are all shorter."""
CAPPED = Meta(extra={"is_capped": True})
"""Marks a whole number for which Kafka allows more than Ottla: a larger value means the maximum."""


def dotted(field: str) -> str:
    """Return the key of a field: `retention_ms` is `retention.ms`."""
    return field.replace("_", ".")


class Definition(Struct, frozen=True):
    """One configuration key."""

    key: str
    field: str
    type: Any
    default: Any
    documentation: str
    minimum: float | None = None
    maximum: float | None = None
    list_of: str = ""
    is_capped: bool = False

    def parse(self, text: str) -> Any:
        """Parse a value. Raises InvalidConfigError naming the key, the value and what is allowed."""
        text = text.strip()
        if text and self.key == "remote.storage.url":
            try:
                return normalized_url(text)
            except ValueError as error:
                raise InvalidConfigError(f"{self.key} is invalid: {error}") from None
        if " " in text and (self._choices or self.list_of):
            # Lists may be written with or without spaces.
            text = ",".join(part.strip() for part in text.split(","))
        if type(self.default) is int and THOUSANDS.fullmatch(text):
            raise InvalidConfigError(f"{self.key}={text!r}: {ambiguity(text)}")
        if self.lowering(text):
            return self.maximum
        try:
            return msgspec.convert(self._java_number(text), self.type, strict=False)
        except msgspec.ValidationError as error:
            raise InvalidConfigError(f"{self.key}={text!r}: must be {self.allowed}") from error

    def normalised(self, text: str) -> str:
        """Return a value as it is described: like `parse`, but as text and not lowered. Raises InvalidConfigError."""
        return as_text(self._java_number(text.strip()) if self.lowering(text) else self.parse(text))

    def lowering(self, text: str) -> str | None:
        """Return a sentence for the log if `parse` lowers this value to the maximum."""
        if not self.is_capped or self.maximum is None:
            return None
        number = self._java_number(text.strip())
        if isinstance(number, int) and number > self.maximum:
            return f"{self.key}={number} is above the maximum, so {self.maximum} applies"
        return None

    def _java_number(self, text: str) -> str | float:
        """Parse the notations that Java accepts and JSON does not, such as +1, 007 and .5."""
        if type(self.default) is int and re.fullmatch(r"[+-]?[0-9]{1,30}", text):
            return int(text)
        if type(self.default) is float and re.fullmatch(r"[+-]?([0-9]++\.?[0-9]*+|\.[0-9]++)", text):
            return float(text)
        return text

    @property
    def default_text(self) -> str:
        """The default value as text."""
        return as_text(self.default)

    @property
    def allowed(self) -> str:
        """A description of the allowed values."""
        if self._choices:
            separator = " or " if any("," in choice for choice in self._choices) else ", "
            return "one of " + separator.join(choice or '""' for choice in self._choices)
        if self.list_of:
            return self.list_of
        plain = get_args(self.type)[0] if get_origin(self.type) is Annotated else self.type
        if plain is bool:
            return "true or false"
        noun = {int: "a whole number", float: "a number", str: "text"}[plain]
        return noun + self._range

    @property
    def _choices(self) -> tuple[str, ...]:
        plain = get_args(self.type)[0] if get_origin(self.type) is Annotated else self.type
        return get_args(plain) if get_origin(plain) is Literal else ()

    @property
    def _range(self) -> str:
        low, high = self.minimum, self.maximum
        if high in (None, INT64_MAX):
            return "" if low in (None, INT64_MIN) else f" of at least {low}"
        return f" up to {high}" if low is None else f" from {low} to {high}"


def as_text(value: object) -> str:
    """Return a typed value in the notation of Kafka's tools."""
    return str(value).lower() if isinstance(value, bool) else str(value)


def definitions(struct: type[Struct]) -> dict[str, Definition]:
    """Return the keys of a Struct, in the order of its fields."""
    hints = get_type_hints(struct, include_extras=True)
    by_key = {}
    for field in msgspec.structs.fields(struct):
        hint = hints[field.name]
        metas = [extra for extra in get_args(hint)[1:] if isinstance(extra, Meta)]
        key = field.encode_name
        by_key[key] = Definition(
            key,
            field.name,
            hint,
            field.default,
            _meta_attribute(metas, "description") or "",
            _meta_attribute(metas, "ge"),
            _meta_attribute(metas, "le"),
            _meta_attribute(metas, "title") or "",
            CAPPED in metas,
        )
    return by_key


def _meta_attribute(metas: Iterable[Meta], name: str) -> Any:
    """Return an attribute of the first Meta that has it."""
    return next((value for meta in metas if (value := getattr(meta, name)) is not None), None)


def lookup(known: Mapping[str, Definition], key: str, what: str) -> Definition:
    """Return the definition of a key. Raises InvalidConfigError naming the nearest key; `what` is e.g. `topic`."""
    definition = known.get(key)
    if definition is None:
        raise InvalidConfigError(f"unknown {what} configuration {key!r}{nearest(key, known)}")
    return definition


def nearest(key: str, known: Iterable[str]) -> str:
    """Return a phrase that suggests the known key that `key` is a typo of, or else lists all."""
    return _nearest(key[:KEY_LENGTH_MAX], tuple(sorted(known)))


@lru_cache(1000)
def _nearest(key: str, names: Sequence[str]) -> str:
    """Find the nearest key. The result is cached: it takes half a millisecond, and the same mistake may be in a
    thousand topics.
    """
    close = intended_key(key, names)
    return f"; did you mean {close!r}?" if close else f"; the valid names are {', '.join(names)}"
