"""The `ottla` command. This module imports nothing, so that `__main__` runs early.

Start with `main/commands`, which lists all commands; they share `params`, `runner`, `exits`, `reports` and `waits`.
`--help` imports their modules, so they import producers, consumers and the broker only when they run.
"""
