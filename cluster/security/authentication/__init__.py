"""Finds out who a client is: passwords, tokens, SASL, and the limits on failed logins.

Start with `authenticator.py`, which the listeners call.
"""
