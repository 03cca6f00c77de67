"""The `ottla` command. This module imports nothing, so that `__main__` runs early.

Start with `main/commands`, which lists all commands; they share `params`, `runner`, `exits`, `reports` and `waits`.
Commands import the SDK and the broker only when they run, so that the program starts fast.
"""
