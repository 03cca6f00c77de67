"""The handlers of MessagingService. Start with `service.py`."""
