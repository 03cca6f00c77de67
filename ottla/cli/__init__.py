"""The `ottla` command. This module imports nothing, so that `__main__` runs early."""
