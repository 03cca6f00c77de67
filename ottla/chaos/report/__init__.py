"""Presents a verdict to people and to CI systems. Start with `files.py`."""
