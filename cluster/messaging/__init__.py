"""Messaging for clients without an SDK: publishing, delayed records, and consumers that run on the node."""
