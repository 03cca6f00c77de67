"""The state of the producers that have written to a partition."""
