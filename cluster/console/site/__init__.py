"""Serves the console over HTTP: static files, the JSON API with its streams, and logins."""
