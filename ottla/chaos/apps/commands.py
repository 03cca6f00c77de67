"""Runs a user's command that prints ids."""

from ottla.chaos.errors import ChaosError
from ottla.chaos.history import ERROR_MAX
from ottla.chaos.targets.ports import ServiceInstances
from ottla.chaos.targets.shell import OUTPUT_MAX

TIMEOUT_S = 30.0
ID_MAX = 200


class IdCommand:
    """A command for inputs or results. It may fail while a fault lasts, so its owner decides what a failure means."""

    def __init__(self, purpose: str, service: str, instances: ServiceInstances) -> None:
        self._name = f"the command for {purpose}"
        self._service = service
        self._instances = instances
        self.failure = ""
        """A clause about the latest run if that has failed, otherwise empty."""

    async def run(self, command: str) -> list[str] | None:
        """Return the ids that the command has printed, or None if it has failed.

        Raises ChaosError if it has succeeded with anything else in its output, because that would be taken for an id.
        """
        try:
            result = await self._instances.run_command(command, self._service, TIMEOUT_S)
        except TimeoutError:
            self.failure = (
                f"{self._name} did not exit within {TIMEOUT_S:g} s; it must exit, because the test runs it repeatedly"
            )
            return None
        except ChaosError as error:
            self.failure = f"{self._name} has failed: {error}"
            return None
        if result.code:
            self.failure = f"{self._name} {result.failure}"
            return None
        if len(result.output) >= OUTPUT_MAX:
            raise ChaosError(f"{self._name} has printed more than {OUTPUT_MAX >> 20} MiB: print fewer ids")
        ids = [line.strip() for line in result.output.decode(errors="replace").splitlines() if line.strip()]
        for line in [line for line in ids if len(line) > ID_MAX or len(line.split()) > 1 or line[0] in "{[<"][:1]:
            raise ChaosError(
                f"{self._name} has printed {line[:ERROR_MAX]!r}, which is not an id: print only "
                f"ids, one per line, for example with `psql -At` or `curl -fs -o /dev/null ... && echo $id`"
            )
        self.failure = ""
        return ids
