"""Authorizes the requests of the Kafka protocol before their handlers run, and filters their responses."""
