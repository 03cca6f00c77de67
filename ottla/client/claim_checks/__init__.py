"""Large values: an object store has the value, and the record has a claim check (docs/python/clients.md)."""
