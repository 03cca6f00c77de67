"""The client SDK: Producer, Consumer and Admin, on top of the gRPC API ottla.v1.

Start with `producer.py`, whose records go through `record_accumulator.py` to `sender.py`, or with `consumer.py`, which
reads through `fetching/` and joins groups in `group_session.py`. All clients find their nodes in `cluster_view.py`.
"""

import os

# gRPC reads these variables when it is loaded. The first silences its log lines, because our errors are clearer. The
# second turns off its fork support: after a fork, gRPC would use connections without threads and end the child process.
# ottla.client.forks raises an error instead.
os.environ.setdefault("GRPC_VERBOSITY", "NONE")
os.environ.setdefault("GRPC_ENABLE_FORK_SUPPORT", "0")
