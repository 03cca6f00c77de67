"""The client SDK: Producer, Consumer and Admin, on top of the gRPC API ottla.v1."""

import os

# gRPC reads these variables when it is loaded. The first silences its log lines, because our errors are clearer. The
# second turns off its fork support: after a fork, gRPC would use connections without threads and end the child process.
# ottla.client.forks raises an error instead.
os.environ.setdefault("GRPC_VERBOSITY", "NONE")
os.environ.setdefault("GRPC_ENABLE_FORK_SUPPORT", "0")
