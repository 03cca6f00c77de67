"""Serves the console over HTTP: static files, the JSON API with its streams, and logins.

Start with `api`, which follows a request from its login (`visitor`) to its operation (`operations`).
"""
