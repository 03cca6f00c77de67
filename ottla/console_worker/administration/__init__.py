"""The operations that change topics and groups."""
