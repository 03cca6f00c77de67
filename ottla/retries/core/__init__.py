"""Retries that keep the order by key: only later records of a failed record's key wait. Pure: no clock, no I/O."""
