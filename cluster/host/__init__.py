"""Several nodes on one host: `ottla server --nodes`. A single node imports nothing of this package.

Start with `parent.py`, which forks the nodes (`child.py`). `supervision.py` decides when they start and stop.
"""
