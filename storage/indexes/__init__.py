"""The indexes of a segment: by offset, by timestamp, and of its transactions.

All can be rebuilt from the segment's data. Start with `offset_index.py`; `index_files.py` stores them.
"""
