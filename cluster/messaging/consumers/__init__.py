"""Server-side consumers for clients without an SDK: the node is their group member and delivers single records."""
