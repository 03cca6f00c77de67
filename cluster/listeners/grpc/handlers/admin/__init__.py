"""The handlers of AdminService. Start with `service.py`."""
