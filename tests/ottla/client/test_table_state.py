"""A table's values do not depend on the order in which it reads the partitions."""

from hypothesis import given
from hypothesis import strategies as st

from ottla.client.table.state import TableState
from ottla.v1 import messaging_pb2 as pb
from ottla.v1.log_pb2 import Record

KEYS = (b"a", b"b")


@given(st.lists(st.tuples(st.sampled_from(KEYS), st.integers(0, 2), st.none() | st.binary(max_size=1))))
def test_a_record_changes_only_the_value_in_its_own_partition(records: list[tuple[bytes, int, bytes | None]]) -> None:
    state, latest = TableState(), {}
    for key, partition, value in records:
        received = pb.PartitionRecord(partition=partition, record=Record(key=key, value=value))
        state.apply("seats", pb.ReadResponse(records=[received]))
        latest[key, partition] = value
        for each in KEYS:
            values = {index: found for index in range(3) if (found := latest.get((each, index))) is not None}
            assert state.partitions_of(each) == list(values)
            assert (each in state.values, state.split.get(each)) == (bool(values), values if len(values) > 1 else None)
            if len(values) == 1:
                assert [state.values[each]] == list(values.values())
