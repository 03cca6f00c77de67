"""Clients that schedule, replace and cancel records, and the check of what appears."""
