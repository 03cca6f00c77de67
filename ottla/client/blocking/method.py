"""Makes blocking methods from those of the asyncio clients, with the same parameters, types and description."""

from collections.abc import Callable, Coroutine
from functools import wraps
from typing import Any, Concatenate, cast

from ottla.client.blocking.background_loop import background


def blocking[ClientT, **P, T](
    method: Callable[Concatenate[ClientT, P], Coroutine[Any, Any, T]],
) -> Callable[Concatenate[Any, P], T]:
    """Return a method that runs `method` of `self._client` in the background thread and waits for its result."""

    @wraps(method)
    def call(self: Any, /, *args: P.args, **kwargs: P.kwargs) -> T:
        return background.run_blocking(method(self._client, *args, **kwargs))

    return call


def settings_of[**P](
    model: Callable[P, object],
) -> Callable[[Callable[..., None]], Callable[Concatenate[Any, P], None]]:
    """Give a constructor that passes its arguments on to an asyncio client the parameters and types of that client."""
    return wraps(cast("Any", model).__init__, assigned=("__annotations__",))
