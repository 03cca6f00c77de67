"""A caller for tests where identity does not matter."""

from ottla.cluster.security.caller import ANONYMOUS, Caller

ANYBODY = Caller(ANONYMOUS, "127.0.0.1", "client", "KAFKA")
