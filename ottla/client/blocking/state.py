"""The blocking version of `ottla.State`."""

from typing import Any, Self

from ottla.client.blocking.background_loop import background
from ottla.client.blocking.method import blocking, settings_of
from ottla.client.state.state import State as AsyncState


class State:
    """`ottla.State` with blocking methods and the same settings. The constructor connects.

    The function of an `update` runs in the thread that all blocking clients share. It must be quick, and cannot call
    their blocking methods.
    """

    @settings_of(AsyncState)
    def __init__(self, *args: Any, **settings: Any) -> None:
        async def start() -> AsyncState:
            return await AsyncState(*args, **settings).start()

        self._client = background.run_blocking(start())

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    close = blocking(AsyncState.stop)
    get = blocking(AsyncState.get)
    get_record = blocking(AsyncState.get_record)
    update = blocking(AsyncState.update)
