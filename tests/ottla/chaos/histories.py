"""Short ways to write histories by hand. A record is written as its offset and value: "0a"."""

from ottla.chaos.history import FinalRead, HistoryEvent, OpStatus, PollOp, SendOp


def send(time: float, record: str, status: OpStatus = "ok", *, took: float = 0.001, partition: int = 0) -> SendOp:
    return SendOp(time + took, time, "p", partition, record[1:], status, int(record[0]) if status == "ok" else -1)


def poll(time: float, records: str, client: str = "c") -> PollOp:
    return PollOp(time, client, tuple((0, int(each[0]), each[1:]) for each in records.split()))


def final(records: str) -> list[HistoryEvent]:
    return [poll(30, records, "final"), FinalRead(31, "final")]


SENDS = [send(1, "0a"), send(2, "1b"), send(3, "2c")]
GOOD = [*SENDS, *final("0a 1b 2c")]
