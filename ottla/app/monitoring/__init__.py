"""What an app reports about itself: health checks, metrics and log lines."""
