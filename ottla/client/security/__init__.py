"""TLS and credentials of clients."""
