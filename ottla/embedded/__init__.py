"""Runs real nodes inside a program: a replicated cluster that starts in a fraction of a second."""

import os
import sys

from ottla.embedded.errors import EmbeddedError

if sys.platform == "win32":
    raise EmbeddedError(
        "Ottla's nodes need Linux or macOS. On Windows, run your program in WSL, or use a cluster "
        "elsewhere (in tests with --ottla-bootstrap). Ottla's clients support Windows"
    )

# gRPC would log every broken connection of a killed node to standard error.
os.environ.setdefault("GRPC_VERBOSITY", "NONE")
