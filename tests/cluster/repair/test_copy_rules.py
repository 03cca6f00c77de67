"""Which copies may replace damaged batches."""

from typing import Any

import pytest
from msgspec.structs import replace

from ottla.cluster.repair.copy_rules import ReplicaCopy, ReplicaState, Verdict, have_same_batches, judge
from tests.storage.batches import batch

STATE = ReplicaState(start_offset=0, end_offset=100, high_watermark=100, epochs=[(1, 0), (3, 15), (4, 50)])
DAMAGED = range(10, 20)
HIDDEN = {"epochs": [(1, 0), (5, 20)], "may_lack_epochs": True}
UNCOMMITTED = {"end_offset": 20, "high_watermark": 19}
PURGED = {"purged_offset": 30, "compacted_offset": 40}


@pytest.mark.parametrize(
    ("own", "other", "verdict"),
    [
        pytest.param({}, {}, Verdict.USABLE, id="equal logs"),
        pytest.param({}, {"high_watermark": 0}, Verdict.USABLE, id="equal epochs need no commit"),
        pytest.param(HIDDEN, UNCOMMITTED, Verdict.NOT_YET, id="unknown epochs need a commit"),
        pytest.param(HIDDEN, UNCOMMITTED | {"is_damaged": True}, Verdict.UNUSABLE, id="no commit can follow"),
        pytest.param({}, {"epochs": [(1, 0), (2, 15)]}, Verdict.ABSENT, id="another history"),
        pytest.param({"epochs": [(1, 0), (3, 20)]}, {}, Verdict.USABLE, id="the damage hides an epoch's start"),
        pytest.param(HIDDEN, {"end_offset": 20}, Verdict.USABLE, id="the damage hides a whole epoch"),
        pytest.param(HIDDEN, {"epochs": [(1, 0), (6, 15)]}, Verdict.ABSENT, id="a later epoch than could be hidden"),
        pytest.param({"epochs": []}, {}, Verdict.INCOMPATIBLE, id="the damage hides all epochs"),
        pytest.param({}, {"start_offset": 11}, Verdict.ABSENT, id="deleted there"),
        pytest.param({}, {"end_offset": 10}, Verdict.ABSENT, id="not replicated yet"),
        pytest.param({"purged_offset": 10}, {"purged_offset": 5}, Verdict.USABLE, id="purged only before"),
        pytest.param(PURGED, {}, Verdict.INCOMPATIBLE, id="a deleted key would return from the copy"),
        pytest.param({}, PURGED, Verdict.INCOMPATIBLE, id="the copy may lack a tombstone"),
        pytest.param(PURGED, {"compacted_offset": 30}, Verdict.USABLE, id="both have applied the tombstones"),
        pytest.param(PURGED, {"is_damaged": True}, Verdict.UNUSABLE, id="a damaged log never applies them"),
        pytest.param(PURGED, {"is_old_log": True}, Verdict.UNUSABLE, id="an old log never applies them"),
    ],
)
def test_a_copy_is_usable_only_with_the_same_history_and_deletions(
    own: dict[str, Any], other: dict[str, Any], verdict: Verdict
) -> None:
    assert judge(replace(STATE, **own), DAMAGED, ReplicaCopy(replace(STATE, **other), 20, b"")) is verdict


def test_only_a_definite_answer_rules_out_a_copy() -> None:
    assert judge(STATE, DAMAGED, ReplicaCopy(STATE, 12, is_damaged=True)).rules_out_copy
    assert not judge(STATE, DAMAGED, ReplicaCopy(STATE, 10)).rules_out_copy
    assert not judge(STATE, DAMAGED, None).rules_out_copy


def test_a_distrusted_batch_counts_with_its_own_epoch() -> None:
    """The source has skipped it at its start, and so believes that epoch 1 continues."""
    state = replace(STATE, epochs=[(1, 0)])
    for epoch, verdict in ((1, Verdict.USABLE), (2, Verdict.ABSENT)):
        copy = ReplicaCopy(state, 11, batch(b"a", base_offset=10, leader_epoch=epoch), is_damaged=True)
        assert judge(state, DAMAGED, copy) is verdict


def test_logs_are_compared_at_their_common_offsets() -> None:
    first, second, other = (batch(value, base_offset=offset) for offset, value in ((1, b"a"), (2, b"b"), (2, b"c")))
    assert have_same_batches(first + second, second) is True
    assert have_same_batches(first + second, first + other) is False
    assert have_same_batches(first, second) is None
