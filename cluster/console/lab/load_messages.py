"""The request and the events of the lab's load, which the console worker runs."""

from typing import Annotated

from msgspec import Meta, Struct

from ottla.cluster.console.lab.own_faults import LoadRate

LOAD_TOPIC = "ottla-lab"


class LoadRequest(Struct, frozen=True):
    """Starts a load. rate: records per second."""

    rate: LoadRate = 200
    duration_s: Annotated[int, Meta(ge=1, le=900)] = 600


class LoadSample(Struct, frozen=True, kw_only=True):
    """The load since the previous sample, as its producer sees it.

    latency_median_ms, latency_max_ms: from sending to the acknowledgement; None without acknowledgements. acknowledged,
    waiting, failed: records in all. longest_gap_ms: the longest time so far for which a partition had waiting records
    and no acknowledgement.
    """

    time_ms: int
    acks_per_s: float
    latency_median_ms: float | None
    latency_max_ms: float | None
    acknowledged: int
    waiting: int
    failed: int
    longest_gap_ms: float
