"""The trace context of records, and spans."""
