"""Timeouts for events that tests expect."""

import os

LIMIT_S = float(os.environ.get("OTTLA_TEST_LIMIT_S", "150"))
"""Long enough even with eight runnable processes per core, so only a bug reaches this limit.

Do not use it to test how soon something happens. Use virtual time, a ratio, or a lower bound instead.
"""

LONG_LEASE = {"broker.session.timeout.ms": "10000"}
"""Settings for nodes that no test stops. With the default, a stall of the host for 1.3 s ends their leases, and
requests fail with errors that only a real client would retry.
"""
