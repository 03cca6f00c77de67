"""Serves records that are only in an object store."""
