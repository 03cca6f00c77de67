"""An app's health checks, metrics and log lines."""
