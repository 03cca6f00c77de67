"""Indexes that map offsets and timestamps to positions in a segment."""
