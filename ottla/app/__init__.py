"""Handlers: functions that are called with records, in order for each key.

Start with `app.py` and `router.py`. `serving.py` runs a `worker.py` for each group, `partition_workers.py` follows its
assignment, and `route.py` calls the handlers. `ottla.retries` decides which record is next.
"""
