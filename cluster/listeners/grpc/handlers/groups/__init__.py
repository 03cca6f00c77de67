"""The handlers of GroupService. Start with `service.py`."""
