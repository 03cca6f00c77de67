"""Authorizes Kafka requests before their handlers run, and filters their responses. Start with `table.py`."""
