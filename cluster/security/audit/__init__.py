"""The audit log: denied requests, logins, and changes of ACLs, users and settings. Start with `events.py`."""
