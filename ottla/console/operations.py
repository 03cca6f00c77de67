"""Lists the objects whose `@route` methods the worker serves."""

from collections.abc import Sequence

from ottla.cluster.console.worker_protocol import WorkerSettings
from ottla.console.lab_load import LabLoads


def worker_operations(bootstrap: Sequence[str], settings: WorkerSettings) -> list[object]:
    """Create the objects, without I/O. They serve all users, so their caches need the caller in the key.

    bootstrap: the peer listeners of all nodes; the worker keeps this list current. An SDK client that an operation
    creates with it acts as the caller of that request, and must end with the request.
    """
    del settings
    return [LabLoads(bootstrap)]
