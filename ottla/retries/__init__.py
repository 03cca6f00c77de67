"""Hands out the records of a partition by key, and retries those that fail. Apps and brokers use it."""
