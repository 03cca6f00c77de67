"""What the leader of a partition does with the object store."""
