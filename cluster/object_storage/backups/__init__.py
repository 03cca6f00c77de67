"""Restore points: how the active controller writes, restores and deletes them."""
