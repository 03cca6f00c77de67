"""Backups, restores and tiered storage (docs/design/storage.md). Only a node that uses them imports `runtime`.

Start with `service.py` and `runtime.py`. `chains/` defines the objects, `leaders/` uploads and deletes them, `reads/`
serves their records, and `backups/` writes and restores restore points.
"""
