"""The identity of callers and their authorization."""
