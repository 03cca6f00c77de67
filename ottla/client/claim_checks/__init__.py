"""Large values: an object store has the value, and the record has a claim check for it (docs/large-values.md)."""
