"""The coordinator stores only the transitions of its table."""

import pytest

from ottla.cluster.coordination.timestamps import Timestamps
from ottla.cluster.counters import TransactionCounters
from ottla.cluster.transactions.core.coordinator import TransactionCoordinator
from ottla.cluster.transactions.core.records import TransactionMetadata, TransactionState
from ottla.records.transactions import ProducerIdAndEpoch


@pytest.mark.parametrize("state", sorted(set(TransactionState) - {TransactionState.COMPLETE_COMMIT}))
def test_a_decision_to_commit_is_final(state: TransactionState) -> None:
    coordinator, now = TransactionCoordinator(TransactionCounters()), Timestamps(0, 0)
    metadata = TransactionMetadata(ProducerIdAndEpoch(1, 0), 1000)
    for earlier in (TransactionState.EMPTY, TransactionState.ONGOING, TransactionState.PREPARE_COMMIT):
        coordinator.write("id", metadata._replace(state=earlier), now)
    decided = coordinator.latest("id")
    with pytest.raises(AssertionError):
        coordinator.write("id", metadata._replace(state=state), now)
    assert coordinator.latest("id") is decided
