"""Finds out who a client is: passwords, tokens, SASL, and the limits on failed logins."""
