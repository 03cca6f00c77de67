"""Delayed records: stored in `__delayed_records` and appended to their topics when they are due.

`delay_service.py` accepts them, `state_machine.py` knows which are due, and `partition_delivery.py` appends them.
"""
