"""Publishing through any node: records reach the leader of their partition exactly once and in order."""
