"""The part of a member id that clients and nodes agree on."""

HANDLERS_PREFIX = "handlers-"
"""Begins the id of a member that follows its group's pause and purge. The id is stored with the group, so the next
coordinator knows that, too, and descriptions show it."""
