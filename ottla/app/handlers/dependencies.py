"""Dependency injection for handlers."""

import inspect
import typing
from collections.abc import AsyncIterator, Callable, Collection, Mapping, Sequence
from contextlib import AsyncExitStack, asynccontextmanager, contextmanager
from enum import Enum
from typing import Any, NamedTuple

from ottla.app.handlers.errors import AppError
from ottla.app.handlers.handler_threads import run_in_handler_thread
from ottla.app.handlers.options import check_atomic
from ottla.app.handlers.parameters import Parameter, is_kind, parameters


class Depends(NamedTuple):
    """Injects a parameter whose value a function creates. It may also be the default. FastAPI's `Depends` works, too.

    ```python
    async def connection() -> AsyncIterator[Connection]:
        async with pool.acquire() as connection:
            yield connection

    async def charge(order: Order, db: Annotated[Connection, Depends(connection)]) -> None: ...
    ```
    """

    dependency: Callable[..., Any]
    """A plain or async function or generator, which may have such parameters itself. The code after a `yield` runs
    after the handler; if the handler fails, its exception is raised at the `yield` first. Plain functions run in
    threads.
    """


class _Kind(Enum):
    """The kind of a factory function."""

    ASYNC_GENERATOR, GENERATOR, ASYNC, PLAIN = range(4)

    @classmethod
    def of(cls, function: Callable[..., Any]) -> _Kind:
        """Determine the kind of a function. This is slow, so the result is stored."""
        if is_kind(inspect.isasyncgenfunction, function):
            return cls.ASYNC_GENERATOR
        if is_kind(inspect.isgeneratorfunction, function):
            return cls.GENERATOR
        return cls.ASYNC if is_kind(inspect.iscoroutinefunction, function) else cls.PLAIN


class _Step(NamedTuple):
    """A call of a factory. arguments: the names of its parameters, and the keys of their values."""

    factory: Callable[..., Any]
    kind: _Kind
    arguments: Sequence[tuple[str, Any]]

    async def make(self, values: Mapping[Any, Any], ends: AsyncExitStack) -> Any:
        """Create the value.

        Args:
            ends: Collects the cleanup that runs after the handler.
        """
        arguments = {name: values[key] for name, key in self.arguments}
        match self.kind:
            case _Kind.ASYNC:
                return await self.factory(**arguments)
            case _Kind.PLAIN:
                return await run_in_handler_thread(self.factory, **arguments)
            case _Kind.ASYNC_GENERATOR:
                return await ends.enter_async_context(asynccontextmanager(self.factory)(**arguments))
        manager = contextmanager(self.factory)(**arguments)

        async def leave(*error: Any) -> bool | None:
            handled: bool | None = await run_in_handler_thread(manager.__exit__, *error)
            return handled

        value = await run_in_handler_thread(manager.__enter__)
        ends.push_async_exit(leave)
        return value


class Dependencies:
    """Creates the values of a function's `Depends` parameters for each call.

    Each factory runs once per call, even if several parameters need it. The order is determined in the constructor.
    """

    def __init__(self, declared: Sequence[Parameter], provided: Collection[type]) -> None:
        """Raises AppError with the name of a factory's parameter that nothing provides.

        Args:
            provided: Types whose values the caller supplies to factories.
        """
        self._provided = provided
        self._steps: dict[Any, _Step] = {}
        self._injected = {
            each.name: self._plan(factory, ()) for each in declared if (factory := _factory(each)) is not None
        }
        self.names = frozenset(self._injected)
        """The names of the injected parameters. If there are none, `resolved` need not be called."""

    @asynccontextmanager
    async def resolved(self, provided: Mapping[type, Any]) -> AsyncIterator[Mapping[str, Any]]:
        """Provide the injected parameters by name while the function runs. Raises the exceptions of factories."""
        values: dict[Any, Any] = {**provided}
        failure: BaseException | None = None
        async with AsyncExitStack() as ends:
            for key, step in self._steps.items():
                values[key] = await step.make(values, ends)
            try:
                yield {name: values[key] for name, key in self._injected.items()}
            except BaseException as error:
                failure = error
                raise
        if failure is not None:
            # A factory has caught the exception, but the record has failed.
            raise failure

    def _plan(self, factory: Callable[..., Any], within: tuple[Any, ...]) -> Any:
        """Schedule a factory after its dependencies.

        Args:
            within: The factories that depend on it.
        """
        name = getattr(factory, "__qualname__", repr(factory))
        if factory in within:
            raise AppError(f"{name} depends on itself")
        if factory not in self._steps:
            check_atomic(factory, name)
            arguments: list[tuple[str, Any]] = []
            for parameter in parameters(factory, name):
                needed = _factory(parameter)
                if needed is not None:
                    arguments.append((parameter.name, self._plan(needed, (*within, factory))))
                elif parameter.annotation in self._provided:
                    arguments.append((parameter.name, parameter.annotation))
                elif not parameter.has_default:
                    known = ", ".join(kind.__name__ for kind in self._provided)
                    raise AppError(
                        f"{name}, parameter {parameter.name}: nothing provides it; annotate it with Depends or with "
                        f"one of these: {known}"
                    )
            self._steps[factory] = _Step(factory, _Kind.of(factory), arguments)
        return factory


def _factory(parameter: Parameter) -> Callable[..., Any] | None:
    """Return the factory of `Annotated[T, Depends(factory)]` or `T = Depends(factory)`, if any."""
    annotation = parameter.annotation
    kind, *markers = typing.get_args(annotation) if typing.get_origin(annotation) is typing.Annotated else [annotation]
    # FastAPI is optional, so its classes are known by their names. A default may be a mock, which has any attribute.
    if any(base.__name__ == "Depends" for base in type(parameter.default).__mro__):
        markers.append(parameter.default)
    for marker in markers:
        if hasattr(marker, "dependency"):
            # FastAPI's `Depends()` calls the parameter's class.
            factory: Callable[..., Any] = kind if marker.dependency is None else marker.dependency
            return factory
    return None
