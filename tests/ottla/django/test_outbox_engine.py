"""The connections of the relay get their parameters from Django."""

from unittest.mock import Mock

import psycopg
import pytest
from sqlalchemy.exc import OperationalError

from ottla.django import outbox


def test_each_connection_asks_django_for_its_password(monkeypatch):
    connection = Mock(vendor="postgresql", Database=psycopg, settings_dict={"NAME": "shop", "OPTIONS": {}})
    connection.get_connection_params.side_effect = [{"password": "first", "user": "anna"}, {"password": "second"}]
    monkeypatch.setattr(outbox, "connections", {"default": connection})
    monkeypatch.setattr(psycopg, "connect", connect := Mock(side_effect=psycopg.OperationalError("refused")))
    engine = outbox._engine("default")
    for _ in range(2):
        with pytest.raises(OperationalError):
            engine.connect()
    logins = [(call.kwargs.get("user"), call.kwargs["password"]) for call in connect.call_args_list]
    assert logins == [("anna", "first"), (None, "second")]
