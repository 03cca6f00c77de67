"""Buckets and folders behind one interface, for backups, tiered storage and claim checks.

Start with the interface in `store.py`. `opening.py` chooses `bucket.py` or `folder.py` for a URL. All requests
pass through `limited_store.py`.
"""
