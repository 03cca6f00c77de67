"""Inspects whatever can be called like a function: also methods, partials, classes and objects with `__call__`."""

import inspect
import typing
from annotationlib import Format
from collections.abc import Callable, Iterator, Sequence
from functools import partial
from types import SimpleNamespace
from typing import Any, NamedTuple

from ottla.app.handlers.errors import AppError
from ottla.payloads.aliases import unaliased


class Parameter(NamedTuple):
    """A parameter that a caller may pass."""

    name: str
    annotation: Any
    """It is bytes if there is none, and never an alias."""
    default: Any

    @property
    def has_default(self) -> bool:
        """Whether a call may omit it."""
        return self.default is not inspect.Parameter.empty


def parameters(function: Callable[..., Any], name: str) -> Sequence[Parameter]:
    """Return the parameters, without those that a partial has bound. Raises AppError."""
    bound = {keyword for layer in _layers(function) if isinstance(layer, partial) for keyword in layer.keywords}
    signature = inspect.signature(function, annotation_format=Format.FORWARDREF)
    declared = [each for each in signature.parameters.values() if each.name not in bound]
    written = {each.name: each.annotation for each in declared if each.annotation is not each.empty}
    try:
        # For anything but a function, `get_type_hints` finds no annotations, or those of the attributes.
        hints = typing.get_type_hints(SimpleNamespace(__annotations__=written), _names(function), include_extras=True)
        return [Parameter(each.name, unaliased(hints.get(each.name, bytes)), each.default) for each in declared]
    except NameError as error:
        raise AppError(f"{name}: {error}; import it where the handler is defined") from None


def called_function(function: object) -> object:
    """Return the function whose code a call runs first."""
    *_, innermost = _layers(function)
    return innermost


def is_kind(kind: Callable[[Any], bool], function: object) -> bool:
    """Apply a test of `inspect`, such as `iscoroutinefunction`."""
    return any(map(kind, _layers(function)))


def _layers(function: object) -> Iterator[object]:
    yield function
    if isinstance(function, partial):
        yield from _layers(function.func)
    elif inspect.ismethod(function):
        yield from _layers(function.__func__)
    elif callable(function) and not inspect.isroutine(function) and not isinstance(function, type):
        yield type(function).__call__


def _names(function: object) -> dict[str, Any]:
    """Return the names that annotations in quotes may use."""
    *_, written = layers = list(_layers(function))
    if wrapped := next((layer.__wrapped__ for layer in layers if hasattr(layer, "__wrapped__")), None):
        return _names(wrapped)
    if isinstance(written, type):
        written = inspect.getattr_static(written, "__init__")
    return getattr(written, "__globals__", {})
