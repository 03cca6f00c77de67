"""Reads a topic for a client that keeps its own position, without a group. Start with `topic_reader.py`."""
