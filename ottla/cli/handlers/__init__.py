"""Commands for handlers: run an app, create a new one, manage dead letters."""
