"""Delayed and scheduled records: stored in `__delayed_records` and appended to their topics when they are due.

`delay_service.py` accepts those of Publish, and `schedule_service.py` the calls that name, cancel and list them.
`state_machine.py` knows which are due, `changes.py` decides what a request may still change, and
`partition_delivery.py` appends them.
"""
