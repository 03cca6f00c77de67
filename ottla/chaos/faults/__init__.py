"""Plans faults, injects them and confirms their effect."""
