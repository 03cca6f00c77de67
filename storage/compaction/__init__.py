"""Log compaction, which keeps the last record of each key.

Start with `compactor.py`, which runs it. `choice.py` selects the segments, and `rewriting.py` the records.

Records are *dirty* until compaction has read them. A record is *superseded* by a later one with its key. A *tombstone*
is a record without a value. To *purge* is to remove a tombstone or a transaction marker itself.
"""
