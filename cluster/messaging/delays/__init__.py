"""Delayed records: stored in `__delayed_records` and appended to their topics when they are due."""
