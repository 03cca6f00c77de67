"""Log compaction, which keeps the last record of each key.

Start with `compactor.py`, which runs it. `choice.py` selects the segments, and `rewriting.py` the records.
"""
