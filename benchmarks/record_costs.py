"""The processor time per record, which shows whether the brokers or the benchmark's client limit a rate."""

import time

from benchmarks.process_usage import cpu_s
from ottla.local import processes
from ottla.local.cluster import LocalCluster


class RecordCosts:
    """Measures a local cluster and this process, from its creation on."""

    def __init__(self, cluster: LocalCluster) -> None:
        self._pids = [processes.pid(node) for node in cluster.nodes]
        self._began_s, self._brokers_s, self._client_s = time.perf_counter(), cpu_s(self._pids), time.process_time()

    def summary(self, records: int) -> str:
        """Return the rate and the processor time for this many records, as a line of text."""
        rate = records / (time.perf_counter() - self._began_s)
        brokers_us = (cpu_s(self._pids) - self._brokers_s) / records * 1e6
        client_us = (time.process_time() - self._client_s) / records * 1e6
        return f"{rate:,.0f} records/s; per record, brokers {brokers_us:,.1f} µs, client {client_us:,.1f} µs"
