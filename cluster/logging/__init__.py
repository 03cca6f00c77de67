"""The log output of a node: `setup.py` configures it, and `rate_limited_logger.py` limits repeated lines."""
