"""The clusters that a chaos test can run on."""
