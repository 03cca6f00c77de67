"""Runs real nodes inside a program: a replicated cluster that starts in a fraction of a second.

Start with `cluster.py`. `nodes.py` runs the nodes in one event loop, and `process_nodes.py` in processes.
"""

import os

# gRPC would log every broken connection of a killed node to standard error.
os.environ.setdefault("GRPC_VERBOSITY", "NONE")
