"""The application under test: an `ottla.App` (`python_app.py`), or a service in any language (`service.py`)."""
