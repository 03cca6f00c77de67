"""Buckets and folders behind one interface, for backups, tiered storage and claim checks."""
