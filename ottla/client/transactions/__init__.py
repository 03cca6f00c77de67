"""Transactions of a producer: what a program sees, their states, and the requests to coordinators."""
