"""Assembles a node and runs it as a process.

Start with `broker`, which connects all parts that the simulator also runs, and `lifecycle`, which starts and stops
them. `node` adds the listeners and the real disk, and `process` the signals and the exit code.
"""
