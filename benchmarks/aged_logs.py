"""Writes the logs that hours of `Publish` calls would leave: a batch for each record, each with its own request id.

It uses the storage API instead of a cluster, so that a gigabyte takes about a minute.
"""

import asyncio
import multiprocessing
import os
import random
import shutil
import time
from concurrent.futures import ProcessPoolExecutor
from contextlib import closing
from functools import partial
from pathlib import Path
from typing import NamedTuple

from benchmarks.compare import progress
from ottla.cluster.replication import housekeeping
from ottla.records.batch import assign
from ottla.records.record import BatchBuilder
from ottla.storage.append_times import AppendTimes
from ottla.storage.log_config import LogConfig
from ottla.storage.log_directory import IDENTITY_FILE
from ottla.storage.partition_log import PartitionLog
from ottla.storage.producers import request_ids
from ottla.storage.real_disk import RealDisk

TOPIC = "events"
VALUE = bytes(100)
BATCHES_PER_APPEND = 5000
BATCHES_PER_REPORT = 1_000_000


class AgedLogs(NamedTuple):
    """The partitions of TOPIC, in a folder that belongs to no node."""

    folder: Path
    partitions: int
    end_offset: int
    """That of each partition."""
    begun_ms: int
    """The wall-clock time before the first append."""

    @property
    def remembers_requests(self) -> bool:
        """Whether the request ids are still too recent to expire."""
        return _now_ms() - self.begun_ms < request_ids.KEPT_MS

    def copy_to(self, data_directory: Path) -> None:
        """Replace the empty logs of a stopped node. They keep their topic id."""
        for partition in range(self.partitions):
            target = data_directory / f"{TOPIC}-{partition}"
            for file in target.iterdir():
                if file.name != IDENTITY_FILE:
                    file.unlink()
            shutil.copytree(self.folder / target.name, target, dirs_exist_ok=True)


def write_aged_logs(folder: Path, partitions: int, megabytes: float) -> AgedLogs:
    """Write logs that have this size together. Each is one active segment, unless it exceeds 1 GiB."""
    batches = max(1, int(megabytes * 1e6 / partitions / _builder(0).size))
    progress(f"writing {batches * partitions:,} batches")
    logs = AgedLogs(folder, partitions, batches, _now_ms())
    # A fork would inherit the threads of gRPC and librdkafka.
    with ProcessPoolExecutor(min(partitions, os.cpu_count() or 1), multiprocessing.get_context("spawn")) as pool:
        for written, _ in enumerate(pool.map(partial(_write_in_process, logs), range(partitions)), 1):
            if written % 10 == 0:
                progress(f"  {written} of {partitions} partitions")
    return logs


def _write_in_process(logs: AgedLogs, partition: int) -> None:
    asyncio.run(_write(logs, partition))


async def _write(logs: AgedLogs, partition: int) -> None:
    config, created_ms = LogConfig(), _now_ms()
    with closing(RealDisk(logs.folder)) as disk:
        log = PartitionLog.create(disk, f"{TOPIC}-{partition}", config, now_ms=created_ms)
        for first in range(0, logs.end_offset, BATCHES_PER_APPEND):
            offsets, now_ms = range(first, min(first + BATCHES_PER_APPEND, logs.end_offset)), _now_ms()
            log.append_as_follower(_batches(offsets, now_ms), AppendTimes(created_ms, now_ms))
            if log.log_end_offset % BATCHES_PER_REPORT == 0:
                progress(f"  {log.log_end_offset:,} of {logs.end_offset:,} batches")
        # A running node has the same limit for all its partitions together.
        log.state.producers.requests.forget_beyond(housekeeping.REQUESTS_MAX // logs.partitions)
        await log.close()


def _batches(offsets: range, now_ms: int) -> bytearray:
    builder, data = _builder(now_ms), bytearray()
    for offset in offsets:
        position, request_id = len(data), request_ids.FIRST_ID | random.getrandbits(62)
        data += builder.build(producer_id=request_id, producer_epoch=0, base_sequence=0)
        assign(data, position, offset, leader_epoch=0)
    return data


def _builder(now_ms: int) -> BatchBuilder:
    builder = BatchBuilder()
    builder.append(now_ms, None, VALUE)
    return builder


def _now_ms() -> int:
    return time.time_ns() // 1_000_000
