"""The blocking version of `ottla.Table`."""

from collections.abc import ItemsView, Iterator, KeysView, Mapping, ValuesView
from typing import Self

from ottla.client.blocking.background_loop import background, call_in_loop
from ottla.client.blocking.method import blocking
from ottla.client.security.client_config import BootstrapOrConfig
from ottla.client.table.table import Table as AsyncTable


class Table(Mapping[bytes, bytes]):
    """`ottla.Table` with blocking methods. Reading it never waits.

    The function of an `update` runs in the thread that all blocking clients share. It may read the table, but must be
    quick, and cannot call their blocking methods.
    """

    def __init__(
        self, topic: str, bootstrap: BootstrapOrConfig = None, *, timeout_s: float = 60, allow_expiry: bool = False
    ) -> None:
        self._client = background.run_blocking(
            call_in_loop(lambda: AsyncTable(topic, bootstrap, timeout_s=timeout_s, allow_expiry=allow_expiry))
        )

    def start(self) -> Self:
        """Read the topic, and return when the table has caught up."""
        background.run_blocking(self._client.start())
        return self

    def __enter__(self) -> Self:
        return self.start()

    def __exit__(self, *_: object) -> None:
        self.stop()

    stop = blocking(AsyncTable.stop)
    refresh = blocking(AsyncTable.refresh)
    update = blocking(AsyncTable.update)

    def watch(self) -> Iterator[tuple[bytes, bytes | None]]:
        """Yield the current keys and values, and then each change without end; see `ottla.Table.watch`."""
        watcher = background.run_blocking(call_in_loop(self._client.add_watcher))
        while True:
            background.run_blocking(self._client.wait_for_changes(watcher))
            yield from self._client.take_changes(watcher)

    @property
    def is_stale(self) -> bool:
        """Whether the values may be out of date; see `ottla.Table.is_stale`."""
        return self._client.is_stale

    def __getitem__(self, key: bytes) -> bytes:
        return self._client[key]

    def __contains__(self, key: object) -> bool:
        return key in self._client

    def __len__(self) -> int:
        return len(self._client)

    def __iter__(self) -> Iterator[bytes]:
        return iter(self._client)

    def keys(self) -> KeysView[bytes]:
        """Return the keys at this moment."""
        return self._client.keys()

    def values(self) -> ValuesView[bytes]:
        """Return the values at this moment."""
        return self._client.values()

    def items(self) -> ItemsView[bytes, bytes]:
        """Return the keys and values at this moment."""
        return self._client.items()
