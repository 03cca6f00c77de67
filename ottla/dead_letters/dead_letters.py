"""`ottla.DeadLetters`: a group's dead letters, from Python."""

from ottla.app.sdk_logs import SdkLogs
from ottla.client.admin import Admin
from ottla.client.security.client_config import BootstrapOrConfig
from ottla.dead_letters.open_dead_letters import OpenDeadLetters


class DeadLetters:
    """Finds records that the handlers of a group have given up, and redrives them.

    ```python
    async with ottla.DeadLetters("billing") as letters:
        entries = await letters.find(topic="orders", exception="Timeout")
        await letters.redrive(entries)
    ```

    Args:
        group: The consumer group of the app.
        bootstrap: The gRPC addresses of some nodes, as "host:port,host:port" or a list, or a `ClientConfig`. None uses
            `OTTLA_BOOTSTRAP`, the file in `OTTLA_CLIENT_CONFIG`, or a local cluster.
        will_write: Fail at once without the right to write, instead of at the first change.
    """

    def __init__(self, group: str, *, bootstrap: BootstrapOrConfig = None, will_write: bool = False) -> None:
        self._group = group
        self._will_write = will_write
        self._admin = Admin(bootstrap)
        self._logs = SdkLogs(bootstrap, self._admin)

    async def __aenter__(self) -> OpenDeadLetters:
        """Connect to the cluster. Raises NoBrokerError."""
        await self._logs.connect(will_write=self._will_write)
        return OpenDeadLetters(self._logs, self._group)

    async def __aexit__(self, *_: object) -> None:
        await self._logs.close()
        await self._admin.close()
