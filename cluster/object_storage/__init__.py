"""Backups, restores and tiered storage (decision 0053). Only a node that uses them imports `runtime`."""
