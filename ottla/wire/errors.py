"""Errors of received data. They are always caused by the peer."""


class WireError(Exception):
    """The data is not a valid message. The connection must be closed, because the next message cannot be
    found reliably.
    """


class UnsupportedVersionError(WireError):
    """The request, or its version, is not supported."""
