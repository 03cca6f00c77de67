"""The operations for records whose handlers have failed: retries and dead letters."""
