"""Handlers: functions that are called with records, in order for each key."""
