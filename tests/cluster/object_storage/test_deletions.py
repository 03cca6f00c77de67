"""The pure decisions that delete or replace records, restore points and objects."""

from uuid import UUID

from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from ottla.cluster.object_storage.backups.expiry import UsedOffsets, expired_points
from ottla.cluster.object_storage.keys import LostOffsets, ObjectName, RestorePoint
from ottla.cluster.object_storage.leaders.retention_rules import RetentionRules
from ottla.kraft.metadata.remote_changes import LOSSES_MAX, with_losses
from ottla.kraft.metadata.remote_log import Loss, LossState, ManifestEntry, ObjectChain, RemoteLog, without
from ottla.storage.log_config import LogConfig
from ottla.storage.retention import SegmentFacts, expired

END = 60
OFFSETS = st.builds(
    lambda start, count: range(start, min(start + count, END)), st.integers(0, END - 1), st.integers(1, 20)
)
TIMES = st.integers(0, 100)


def entry(offsets: range, append_ms: int = 0) -> ManifestEntry:
    """Each record has one byte."""
    return ManifestEntry("", offsets.start, offsets.stop, offsets.start, offsets.stop, 0, append_ms, 0)


def chain(folder: str, offsets: range, append_ms: int = 0) -> ObjectChain:
    return ObjectChain("s3://b", folder, offsets.start, offsets.stop, entry(offsets[:1]), entry(offsets, append_ms))


@given(
    st.lists(st.tuples(TIMES, st.booleans()), min_size=1, max_size=20), TIMES, st.integers(0, 50), st.integers(1, 20)
)
def test_no_history_of_clocks_deletes_the_newest_restore_points(
    history: list[tuple[int, bool]], now_ms: int, retention_ms: int, interval_ms: int
) -> None:
    points = [
        RestorePoint("c", index, time_ms, 1, 1, 1, partial, "") for index, (time_ms, partial) in enumerate(history)
    ]
    deleted = expired_points(points, now_ms, retention_ms, interval_ms)
    for point in points:
        newer = points[point.sequence + 1 :]
        is_replaced = point.incomplete_partitions or not points[-1].incomplete_partitions
        is_old = abs(now_ms - point.time_ms) > retention_ms
        assert (point in deleted) == bool(is_old and is_replaced and len(newer) >= max(retention_ms // interval_ms, 1))


@given(st.lists(OFFSETS, max_size=8), st.integers(0, END - 1))
def test_a_new_chain_takes_over_exactly_its_offsets_and_no_needed_object_is_deleted(
    patches: list[range], start: int
) -> None:
    log, owners = RemoteLog(chains=(chain("0", range(END)),)), ["0"] * END
    for number, offsets in enumerate(patches, 1):
        log = log.with_chain(chain(str(number), offsets))
        owners[offsets.start : offsets.stop] = [str(number)] * len(offsets)
    assert [part.folder for part in log.chains for _ in part.offsets] == owners
    assert [offset for part in log.chains for offset in part.offsets] == list(range(END))
    used, log = UsedOffsets(), replace(log, start_offset=start)
    used.add_log(UUID(int=1), log)
    for part in log.chains:
        # The last object of a chain has the manifest that leads to the others.
        for offset in (*part.offsets, part.root.end_offset - 1):
            assert used.is_needed(f"{part.folder}/{ObjectName(offset, offset + 1, 0, 1, 1, '0', '0')}") == (
                offset >= start
            )
            note = LostOffsets("c", part.folder, offset, offset + 1, 1, "0" * 16)
            assert used.is_needed(note.key_in(part.url)) == (offset >= start)
    assert not used.is_needed(f"other/{ObjectName(0, END, 0, 1, 1, '0', '0')}")


@given(st.lists(st.tuples(OFFSETS, st.sampled_from(LossState)), max_size=40))
def test_merging_forgets_no_loss_and_confirms_none(reports: list[tuple[range, LossState]]) -> None:
    losses = [Loss(offsets.start, offsets.start + 1 + len(offsets) // 15, "", state) for offsets, state in reports]
    merged = with_losses(RemoteLog(chains=(chain("0", range(2 * END)),)), losses).losses
    assert len(merged) <= LOSSES_MAX
    assert not any(without(loss.offsets, (other.offsets for other in merged)) for loss in losses)
    confirmed = [loss.offsets for loss in losses if loss.state is LossState.CONFIRMED]
    assert not any(without(loss.offsets, confirmed) for loss in merged if loss.state is LossState.CONFIRMED)


@given(st.lists(TIMES, min_size=1, max_size=12), st.data(), TIMES, st.integers(-1, 60), st.integers(-1, 12))
def test_a_tiered_topic_keeps_what_a_plain_one_keeps(
    times: list[int], data: st.DataObject, now_ms: int, retention_ms: int, retention_bytes: int
) -> None:
    """Each segment and each chunk has one record. The append times are in any order."""
    end, config = len(times), LogConfig(retention_ms=retention_ms, retention_bytes=retention_bytes)
    uploaded = data.draw(st.integers(1, end))
    local_start = data.draw(st.integers(0, uploaded))
    segments = [SegmentFacts(offset, offset + 1, 1, time_ms) for offset, time_ms in enumerate(times)]
    segments.append(SegmentFacts(end, end, 0, now_ms))

    def new_start(first: int, config: LogConfig) -> int:
        return first + expired(segments[first:], config, now_ms=now_ms, high_watermark=end, local_start_offset=first)

    rules = RetentionRules(
        RemoteLog(chains=(chain("0", range(uploaded), max(times[:uploaded])),)),
        config,
        now_ms,
        local_start,
        new_start(local_start, replace(config, retention_bytes=-1)),
        new_start(local_start, replace(config, retention_ms=-1)),
        end - uploaded,
    )
    # A plain topic applies its limits again and again, too.
    plain_start = 0
    while (start := new_start(plain_start, config)) > plain_start:
        plain_start = start
    kept = (
        offset for offset in range(uploaded) if not rules.is_expired(entry(range(offset, offset + 1), times[offset]))
    )
    assert max(rules.start_offset(), next(kept, uploaded)) <= plain_start
