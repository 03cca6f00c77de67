"""The objects that hold the records of a partition."""
