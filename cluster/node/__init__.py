"""A node as a process: its parts, its lifecycle and its HTTP pages."""
