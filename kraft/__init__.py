"""The metadata quorum: a Raft log of the cluster's metadata, and the controller that writes to it.

`raft` (consensus) and `metadata` (the replicated state and its rules) are pure. `driver` runs the first on an event
loop, and `quorum_controller` the second. Start with `raft/node.py`, then read `driver.py`.
"""
