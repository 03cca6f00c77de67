"""The consensus core of the Raft paper. It is pure, so that it runs the same way in a broker and in a simulator.

Start with `node.py`, the interface, and `ready.py`, the order in which its output must be performed. `core.py` has the
state that the parts of the algorithm share.
"""
