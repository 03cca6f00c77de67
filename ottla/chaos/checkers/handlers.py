"""Checks what handlers are promised: every record at least once, and the records of a key one after the other."""

from collections.abc import Iterator

from ottla.chaos.checkers.anomaly import Anomaly
from ottla.chaos.history import AppFinished, AppRecordSent, HandlerOp, History


def check_handlers(history: History) -> Iterator[Anomaly]:
    """Find records that were never handled, or too early. Repeated calls are legal, so only the first ones count."""
    first_calls, first_successes = dict[int, HandlerOp](), dict[int, HandlerOp]()
    for call in history.of_type(HandlerOp):
        first_calls[call.number] = min(first_calls.get(call.number, call), call, key=lambda op: op.start)
        if call.status != "fail":
            first_successes.setdefault(call.number, call)
    app = history.run.scenario.app
    for finished in () if history.run.scenario.service else history.of_type(AppFinished)[-1:]:
        dead_letters, latest = set(finished.dead_letters), dict[str, HandlerOp]()
        for sent in sorted(history.of_type(AppRecordSent), key=lambda record: record.number):
            first, before = first_calls.get(sent.number), latest.get(sent.key)
            if first and before and _overtakes(first, before) and (app is None or app.promises_order):
                text = f"the handler got record {sent.number} of {sent.key} before it had finished {before.number}"
                yield Anomaly("effect-order", first.start, text, (first, before))
            if sent.number in dead_letters:
                continue
            if sent.number in first_successes:
                latest[sent.key] = first_successes[sent.number]
            else:
                text = f"record {sent.number} of {sent.key} was neither handled nor moved to the dead letters"
                if first is None:
                    yield Anomaly("unhandled", sent.time, f"{text}: no handler got it", (sent,))
                else:
                    yield Anomaly("unhandled", sent.time, f"{text}: its handler raised {first.error}", (sent, first))


def _overtakes(call: HandlerOp, earlier: HandlerOp) -> bool:
    is_same_batch = (call.start, call.time) == (earlier.start, earlier.time)
    return call.start < earlier.time and not is_same_batch
