"""The `ottla` program. It imports all commands, and no command imports it."""
