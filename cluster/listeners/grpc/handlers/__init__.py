"""The handlers of ottla.v1, in one folder for each service. Start with `log/service.py`."""
