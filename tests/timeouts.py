"""Timeouts for events that tests expect."""

import os

LIMIT_S = float(os.environ.get("OTTLA_TEST_LIMIT_S", "150"))
"""Enough where eight times as many programs want to run as there are cores; only what is broken takes so long.

A test that says how soon something happens does not measure against it, but in virtual time, as a ratio, or from below.
"""

LONG_LEASE = {"broker.session.timeout.ms": "10000"}
"""Settings for nodes that no test stops. With the default, a stall of the host for 1.3 s ends their leases, and
requests fail with errors that only a real client would retry.
"""
