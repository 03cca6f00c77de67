"""Inspects the parameters of functions."""

import inspect
import typing
from collections.abc import Callable, Sequence
from typing import Any

from ottla.app.handlers.errors import AppError


def parameters(function: Callable[..., Any], name: str) -> Sequence[tuple[str, Any, bool]]:
    """Return the name and annotation (default: bytes) of each parameter, and whether it has a default. Raises
    AppError.
    """
    try:
        hints = typing.get_type_hints(function, include_extras=True)
    except NameError as error:
        raise AppError(f"{name}: {error}; import it where the handler is defined") from None
    return [
        (parameter.name, hints.get(parameter.name, bytes), parameter.default is not inspect.Parameter.empty)
        for parameter in inspect.signature(function).parameters.values()
    ]
