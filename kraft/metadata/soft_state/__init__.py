"""State of the brokers that the active controller keeps in memory, and not in the log."""
