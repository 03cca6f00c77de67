"""The `ottla` program. It imports the command that it runs, and no command imports it."""
