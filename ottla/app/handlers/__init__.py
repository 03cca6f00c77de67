"""Handler functions: what they receive and raise, and how they are called."""
