"""Measures what the console costs a node."""
