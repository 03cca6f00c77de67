"""The parts of a node that manage access while it runs: the first administrator, and recovery from a lockout."""
