"""Runs the handlers of an `ottla.App` during a test. Start with `app_run.py`."""
