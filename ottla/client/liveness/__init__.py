"""Keeps a group member alive while its program blocks the event loop."""
