"""An image knows which positions are part of its metadata log (docs/design/consensus.md#lost-metadata)."""

from hypothesis import given
from hypothesis import strategies as st

from ottla.kraft.metadata.delta import MetadataDelta
from ottla.kraft.metadata.image import EMPTY_IMAGE, TERMS_KEPT, MetadataPosition
from ottla.kraft.metadata.records import ClusterId, encode
from ottla.kraft.metadata_cache import MetadataCache
from ottla.kraft.raft.messages import Entry, EntryKind

# The number of entries of each term.
TERMS = st.lists(st.integers(1, 4), max_size=6)


def log(*histories: list[int]) -> list[Entry]:
    """Return a log in which each term starts with its random id. Later histories reuse the terms but not the ids."""
    entries: list[Entry] = []
    for era, terms in enumerate(histories):
        for term, length in enumerate(terms, 1):
            term_id = b"%d/%d" % (era, term)
            entries.append(Entry(len(entries) + 1, term, EntryKind.NOOP, term_id))
            entries += [Entry(len(entries) + 1 + n, term, EntryKind.COMMAND, encode([], 1)) for n in range(length - 1)]
    return entries


def applied(entries: list[Entry]) -> MetadataCache:
    cache = MetadataCache()
    cache.apply(entries)
    return cache


@given(TERMS, st.integers(0, 24), TERMS)
def test_a_position_is_part_of_the_log_unless_its_entry_was_lost(old: list[int], kept: int, new: list[int]) -> None:
    """The new log continues after a part of the old one."""
    before = log(old)
    kept = min(kept, len(before))
    after = before[:kept]
    after += [
        Entry(kept + each.index, each.term, each.kind, b"new " + each.data if each.kind else each.data)
        for each in log(new)
    ]
    now = applied(after).image
    for length in range(len(before) + 1):
        position = applied(before[:length]).image.position
        assert now.continues(position) is (length <= kept)


def test_a_snapshot_contains_the_history() -> None:
    cache = applied([*log([3, 2]), Entry(6, 2, EntryKind.COMMAND, encode([ClusterId(cluster_id="c")], 1))])
    again = MetadataCache()
    again.restore(cache.snapshot(), cache.image.offset, cache.image.term)
    assert again.image == cache.image
    assert again.image.continues(MetadataPosition(3, b"0/1"))
    assert not again.image.continues(MetadataPosition(4, b"0/1"))


def test_the_empty_position_is_part_of_every_log() -> None:
    assert EMPTY_IMAGE.continues(EMPTY_IMAGE.position)


def test_the_number_of_remembered_terms_is_limited() -> None:
    delta = MetadataDelta(EMPTY_IMAGE)
    for number in range(TERMS_KEPT + 5):
        delta.begin_term(b"%d" % number, number)
    image = delta.apply(2000, 1)
    assert len(image.term_starts) == TERMS_KEPT
    assert image.continues(MetadataPosition(5, b"5"))
    assert not image.continues(MetadataPosition(4, b"4")), "the term is no longer remembered"
