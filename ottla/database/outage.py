"""The errors of an outage."""

import grpc
from sqlalchemy.exc import SQLAlchemyError

from ottla.errors import OttlaError

AWAY = (SQLAlchemyError, OSError, OttlaError, grpc.RpcError)
"""The errors that an outage of a database or a cluster raises."""
