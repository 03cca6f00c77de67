"""Runs the gRPC listener's tests with the newest grpcio, which may have changed the binding of the burst server."""

import sys

from tests.versions.lowest import LISTENER_TESTS, run_in_new_environment

if __name__ == "__main__":
    sys.exit(run_in_new_environment([], LISTENER_TESTS))
