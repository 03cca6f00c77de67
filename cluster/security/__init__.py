"""The identity of callers, their rights, TLS and the audit log.

Start with `caller.py` and `authorization/requirements.py`. README.md describes the folders.
"""
