"""Presents a verdict to people and to CI systems."""
