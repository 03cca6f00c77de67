"""The deadline for the next byte of an incomplete request. It frees the memory of a client that has stopped sending,
and lets a slow upload take as long as it needs.

Listeners add up the intervals between their checks instead of reading the clock. So a blocked event loop or a paused
process counts as at most one interval. They wait for one more interval after the deadline, in which the event loop
reads the data that is pending.
"""

PROGRESS_DEADLINE_S = 30.0
PROGRESS_CHECK_S = 5.0
"""The longest interval between two checks."""
