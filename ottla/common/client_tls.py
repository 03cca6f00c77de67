"""The TLS context with which Ottla calls a node, an identity provider or a schema registry.

Python's default context refuses a CA that does not follow RFC 5280 to the letter, such as one from a plain
`openssl req -x509`, which names no key usage. Browsers, curl, Java and gRPC accept those, and companies have them.
Chains, dates and host names are checked all the same.
"""

import ssl


def client_context(trusted_pem: bytes | None = None) -> ssl.SSLContext:
    """Return a context that trusts these CAs, or else the system's, which `SSL_CERT_FILE` replaces."""
    return accepting_ordinary_cas(ssl.create_default_context(cadata=trusted_pem.decode() if trusted_pem else None))


def accepting_ordinary_cas(context: ssl.SSLContext) -> ssl.SSLContext:
    """Change a context that a library has made, and return it."""
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT
    return context
