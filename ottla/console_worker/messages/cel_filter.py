"""Evaluates the filter expressions of users, in the Common Expression Language (https://cel.dev).

CEL has no loops except over lists, and the library stops after 10,000 iterations. An expression can still build huge
strings; the worker's limits for memory and CPU time end it then.
"""

import platform
import re
from decimal import Decimal
from typing import Any

from google.protobuf.struct_pb2 import Struct
from google.protobuf.wrappers_pb2 import BytesValue, StringValue

from ottla.errors import ErrorCode, OttlaError

_STATUS_NAMES = re.compile(r"^[A-Z_]+: (ERROR: <input>:\d+:\d+: )?| \[[A-Z_]+\]$| \(in container ''\)")


class CelFilterError(OttlaError):
    """An expression is invalid, or has no result for a record."""

    code = ErrorCode.INVALID_REQUEST


class CelMemoryError(OttlaError):
    """An expression has used up the worker's memory. This ends the search."""

    code = ErrorCode.INVALID_REQUEST


class CelFilter:
    """One compiled expression."""

    def __init__(self, expression: str) -> None:
        """Compile an expression. Raises CelFilterError."""
        try:
            from cel_expr_python import cel
        except ModuleNotFoundError:
            raise CelFilterError(
                "filter expressions need cel-expr-python, which exists only for Python 3.14 or older; this node runs "
                f"{platform.python_version()}. Use the Docker image, or such a Python with "
                "`pip install 'ottla[console]'`"
            ) from None
        variables = dict.fromkeys(("key", "value", "headers", "partition", "offset", "timestamp_ms"), cel.Type.DYN)
        self.names = {name for name in variables if name in expression}
        """Contains the variables that the expression uses. The others need not be decoded."""
        self._error_type = cel.Type.ERROR
        self._environment = cel.NewEnv(variables=variables)
        try:
            self._program = self._environment.compile(expression)
        except RuntimeError as error:
            raise CelFilterError(
                f"the filter is invalid ({_reason(error)}): write a CEL expression that uses {', '.join(variables)}, "
                'such as `value.total > 100 && key.startsWith("eu-")`'
            ) from None

    def is_true_for(self, variables: dict[str, Any]) -> bool:
        """Evaluate the expression. Raises CelFilterError, such as for a missing field, and CelMemoryError."""
        try:
            text = repr(variables)
            if "Decimal(" in text:
                variables = _with_integers(variables)
            result = self._program.eval(data=_with_zero_bytes(variables) if r"\x00" in text else variables)
            value = result.value()
        except MemoryError:
            raise CelMemoryError(
                "the filter needs more memory than the console has: avoid building long strings"
            ) from None
        except (RuntimeError, ValueError, TypeError) as error:
            raise CelFilterError(_reason(error)) from None
        if isinstance(value, bool):
            return value
        raise CelFilterError(_reason(value) if result.type() == self._error_type else "it is neither true nor false")


def _with_integers(value: Any) -> Any:
    """Return a value with integers for the large numbers of Protobuf, which JSON shows in quotes."""
    if isinstance(value, list):
        return [_with_integers(item) for item in value]
    if isinstance(value, dict):
        return {name: _with_integers(field) for name, field in value.items()}
    return int(value) if isinstance(value, Decimal) else value


def _with_zero_bytes(value: Any) -> Any:
    """Return a value with protobuf messages for its strings. The library cuts Python's strings at a zero byte."""
    if isinstance(value, str):
        return StringValue(value=value)
    if isinstance(value, bytes):
        return BytesValue(value=value)
    if isinstance(value, list):
        return [_with_zero_bytes(item) for item in value]
    if not isinstance(value, dict):
        return value
    if not any("\0" in str(name) for name in value):
        return {name: _with_zero_bytes(field) for name, field in value.items()}
    message = Struct()
    message.update(value)
    return message


def _reason(error: object) -> str:
    return _STATUS_NAMES.sub("", str(error)[:300].partition("\n")[0])
