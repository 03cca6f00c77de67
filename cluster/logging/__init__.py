"""The log output of a node."""
