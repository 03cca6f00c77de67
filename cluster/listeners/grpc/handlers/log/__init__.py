"""The handlers of LogService. Start with `service.py`."""
