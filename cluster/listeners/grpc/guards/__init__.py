"""Authorizes the calls of ottla.v1 before their handlers run, and applies quotas. HTTP uses it, too."""
