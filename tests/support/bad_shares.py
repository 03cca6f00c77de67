"""Histories of a share group with one anomaly each. They are about offset 0, whose value is "a"."""

from msgspec.structs import replace

from ottla.chaos.history import (
    AcknowledgeName,
    Delivery,
    FaultInjected,
    HistoryEvent,
    OpStatus,
    ShareAcknowledgeOp,
    ShareFetchOp,
    SharesFinished,
    StartOffsetObserved,
    TransactionOp,
    TransactionsFinished,
    TransactionWrite,
)
from tests.ottla.chaos.histories import final, send


def fetched(time: float, client: str = "x", count: int = 1, *, took: float = 0.1) -> ShareFetchOp:
    return ShareFetchOp(time + took, time, client, "", 0, (Delivery(0, "a", count),))


def acknowledged(
    fetch: ShareFetchOp, time: float, name: AcknowledgeName = "accept", status: OpStatus = "ok"
) -> list[HistoryEvent]:
    return [fetch, ShareAcknowledgeOp(time + 0.1, time, fetch, (name,), status)]


def history(*events: HistoryEvent, passed_at: float | None = 25, log: str = "0a") -> list[HistoryEvent]:
    """Add the send, and the time at which the start offset has passed it. Another record is accepted, too."""
    other = acknowledged(ShareFetchOp(2, 1, "z", "", 1, (Delivery(0, "b", 1),)), 3)
    passed = [StartOffsetObserved(passed_at, "", 0, 1)] if passed_at else []
    return [send(1, "0a"), *final(log), *other, StartOffsetObserved(0, "", 0, 0), *passed, *events, SharesFinished(40)]


KILL = FaultInjected(4, 3, "kill", "any", (1,), "no response")
LOST_FETCH = ShareFetchOp(7, 6, "y", "", 0, (), "no response")
REFUSED_FETCH = ShareFetchOp(7, 6.9, "y", "", 0, (), "not the leader", is_refused=True)
LAST_BUT_ONE = replace(fetched(2), records=(Delivery(0, "a", 4), Delivery(1, "c", 4)))
SECOND_RECORD = send(1.5, "1c"), StartOffsetObserved(26, "", 0, 2)
ABORTED = TransactionOp(1, 0, "p", "abort", "fail", (TransactionWrite("stream", 0, "a"),))

BAD_SHARES = {
    "an accepted record returns": ("redelivery", history(*acknowledged(fetched(2), 3), fetched(4, "y"))),
    "a rejected record returns": ("redelivery", history(*acknowledged(fetched(2), 3, "reject"), fetched(4, "y", 2))),
    "a lock ends early without a fault": (
        "overlapping-locks",
        history(*acknowledged(fetched(2), 5, status="fail"), *acknowledged(fetched(3, "y", 2), 4)),
    ),
    "two waiting fetches get the record": (
        "overlapping-locks",
        history(*acknowledged(fetched(1, took=1), 5, status="fail"), *acknowledged(fetched(1, "y", took=2), 4)),
    ),
    "a confirmation proves the lock during a fault": (
        "overlapping-locks",
        history(KILL, *acknowledged(fetched(2), 5), fetched(3, "y")),
    ),
    "the limit is exceeded": ("wrong-delivery-count", history(*acknowledged(fetched(2, count=6), 3))),
    "a release is forgotten": (
        "wrong-delivery-count",
        history(*acknowledged(fetched(2), 3, "release"), *acknowledged(fetched(4), 5)),
    ),
    "a record is never delivered": ("skipped-record", history()),
    "a released record does not return": ("skipped-record", history(*acknowledged(fetched(2), 3, "release"))),
    "a refused acceptance counts": ("skipped-record", history(*acknowledged(fetched(2), 3, status="fail"))),
    "the start offset passes a locked record": ("skipped-record", history(*acknowledged(fetched(2), 5), passed_at=4)),
    "lost fetches do not explain the limit": ("skipped-record", history(fetched(2, count=3), LOST_FETCH)),
    "refused fetches deliver nothing": ("skipped-record", history(KILL, *[REFUSED_FETCH] * 9)),
    "a delivery count includes the earlier lost fetches": (
        "skipped-record",
        history(*[LOST_FETCH] * 3, *acknowledged(fetched(12, count=4), 13, "release")),
    ),
    "one lost fetch is not the last delivery of two records": (
        "skipped-record",
        history(LAST_BUT_ONE, LOST_FETCH, *SECOND_RECORD, log="0a 1c"),
    ),
    "the queue does not drain": ("stuck-record", history(*acknowledged(fetched(2), 3), passed_at=None)),
    "an aborted record is delivered": (
        "G1a",
        history(
            *acknowledged(replace(fetched(2), topic="stream"), 3),
            fetched(2, count=5),
            ABORTED,
            TransactionsFinished(30, ()),
        ),
    ),
}
