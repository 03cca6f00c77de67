"""KIP-848 groups: the coordinator reconciles one member at a time, each in its own heartbeat. Pure."""
