"""Tests that Django's runner executes in the project of `test_django.py`."""

import threading
from datetime import timedelta
from unittest import mock

import psycopg
import pytest
from asgiref.sync import sync_to_async
from django.core.management import call_command
from django.db import connection, connections, transaction
from django.db.backends.base.base import BaseDatabaseWrapper
from django.db.models.functions import Now
from django.test import SimpleTestCase, TransactionTestCase
from sqlalchemy.exc import OperationalError

import ottla
from ottla.client.records import ConsumerRecord
from ottla.database import tables
from ottla.database.errors import DatabaseError
from ottla.django import Inbox, Outbox, outbox
from ottla.django.connections import close_idle, request
from ottla.django.models import InboxMessage, Lease, OutboxRecord
from ottla.retries.core.expiry import EXPIRES_AT
from ottla.testing import TestApp

MESSAGE = ConsumerRecord("orders", 0, 7, 0, b"ann", b"{}", ())


class Tables(TransactionTestCase):
    def test_the_migration_creates_the_tables_of_the_relay(self) -> None:
        call_command("makemigrations", "ottla", "--check", "--dry-run", verbosity=0)
        for model, table in ((InboxMessage, tables.inbox), (OutboxRecord, tables.outbox), (Lease, tables.leases)):
            fields = {(field.column, field.null, field.max_length) for field in model._meta.concrete_fields}
            columns = {(column.name, column.nullable, getattr(column.type, "length", None)) for column in table.columns}
            assert (model._meta.db_table, fields) == (table.name, columns)

    def test_the_sender_creates_no_tables(self) -> None:
        with TestApp(ottla.App("shop", lifespan=Outbox().running)) as test:
            test.settle()
        assert tables.dead_letters.name not in connection.introspection.table_names()


class Transactions(TransactionTestCase):
    def test_a_rollback_undoes_inbox_and_outbox(self) -> None:
        inbox, outbox, results = Inbox("billing"), Outbox(), []
        with TestApp(ottla.App("shop", lifespan=outbox.running)) as test:
            for attempt in range(3):
                with transaction.atomic():
                    results.append(inbox.first_time(MESSAGE))
                    outbox.add("payments", attempt, key="ann", headers=[("origin", b"\xff")], ttl="5m")
                    transaction.set_rollback(attempt == 0)
            test.settle()
            records = test.read("payments")
        assert results == [True, True, False]
        assert [(record.key, record.value) for record in records] == [(b"ann", b"1"), (b"ann", b"2")]
        assert records[0].headers[0] == ("origin", b"\xff")
        assert EXPIRES_AT in dict(records[0].headers)
        assert not OutboxRecord.objects.exists()

    def test_a_refused_record_holds_back_its_key(self) -> None:
        outbox = Outbox()
        with transaction.atomic():
            for key, value in (("ann", 1), ("ann", 2), ("bob", 3)):
                outbox.add("payments", value, key=key)
            OutboxRecord.objects.filter(value=b"1").update(headers="{")
        with TestApp(ottla.App("shop", lifespan=outbox.running)) as test:
            test.settle()
            assert [record.value for record in test.read("payments")] == [b"3"]
            OutboxRecord.objects.exclude(error=None).update(error=None, headers="[]")
            test.settle()
            assert [record.value for record in test.read("payments")] == [b"3", b"1", b"2"]

    def test_a_call_outside_of_a_transaction_is_refused(self) -> None:
        for call in (lambda: Inbox("billing").first_time(MESSAGE), lambda: Outbox().add("orders", 1)):
            with self.assertRaisesMessage(DatabaseError, "with transaction.atomic(using='default')"):
                call()

    def test_one_of_many_concurrent_transactions_is_the_first(self) -> None:
        inbox, start, results = Inbox("billing"), threading.Barrier(6), []

        def handle() -> None:
            start.wait()
            with transaction.atomic():
                results.append(inbox.first_time(MESSAGE))
            connection.close()

        threads = [threading.Thread(target=handle) for _ in range(start.parties)]
        for thread in threads:
            thread.start()
        for thread in threads:
            thread.join()
        assert sorted(results) == [False] * 5 + [True]

    def test_the_inbox_deletes_only_rows_of_its_group_that_were_old_before_a_pause(self) -> None:
        for group, days in (("billing", 30), ("billing", 25), ("billing", 20), ("mail", 30)):
            InboxMessage.objects.create(group_id=group, message_id=f"{days}", seen_at=Now() - timedelta(days))
        with transaction.atomic():
            Inbox("billing").first_time(MESSAGE)
        remaining = {message.pk for message in InboxMessage.objects.all()}
        assert remaining == {("billing", "25"), ("billing", "20"), ("mail", "30"), ("billing", MESSAGE.id)}


class Connections(TransactionTestCase):
    def setUp(self) -> None:
        self.app = ottla.App("billing")
        self.used: list[BaseDatabaseWrapper] = []

    def handle(self, count: int) -> list[BaseDatabaseWrapper]:
        """Handle records, and return the connections that are open before the app stops."""
        with TestApp(self.app) as test:
            test.send("orders", [("ann", number) for number in range(count)])
            test.settle()
            assert not test.read("billing.dead-letters")
            assert len(self.used) == count
            return [wrapper for wrapper in self.used if wrapper.connection is not None]

    def test_a_connection_is_closed_after_its_maximum_age_and_when_the_app_stops(self) -> None:
        @self.app.listen("orders")
        def count() -> None:
            self.used.append(_connected())

        with mock.patch.dict(connection.settings_dict, CONN_MAX_AGE=0):
            assert not self.handle(2)
        self.used.clear()
        assert len(self.handle(2)) == 2
        assert [wrapper.connection for wrapper in self.used] == [None, None]

    def test_an_async_handler_leaves_no_connection_open(self) -> None:
        @self.app.listen("orders")
        async def count() -> None:
            self.used.append(await sync_to_async(_connected)())

        assert not self.handle(2)

    def test_a_broken_connection_is_replaced(self) -> None:
        if connection.vendor == "sqlite":
            self.skipTest("Django regards each connection to SQLite as usable")

        @self.app.listen("orders")
        def count() -> None:
            Lease.objects.count()
            self.used.append(connections["default"])
            connection.connection.close()

        with mock.patch.dict(connection.settings_dict, CONN_HEALTH_CHECKS=True):
            self.handle(50)


def _connected() -> BaseDatabaseWrapper:
    connection.ensure_connection()
    return connections["default"]


class EndedThreads(SimpleTestCase):
    def test_a_connection_is_closed_although_the_id_of_its_thread_is_reused(self) -> None:
        first, second = mock.Mock(), mock.Mock()
        with mock.patch("ottla.django.connections.connections") as handler:
            handler.all.side_effect = [[first], [second]]
            for _ in range(2):
                thread = threading.Thread(target=request()(lambda: None))
                thread.start()
                thread.join()
            assert (first.close.call_count, second.close.call_count) == (1, 0)
            close_idle()
            assert (first.close.call_count, second.close.call_count) == (1, 1)


class RelayConnections(SimpleTestCase):
    def test_each_connection_asks_django_for_its_password(self) -> None:
        database = mock.Mock(vendor="postgresql", Database=psycopg, settings_dict={"NAME": "shop", "OPTIONS": {}})
        database.get_connection_params.side_effect = [{"password": "first", "user": "anna"}, {"password": "second"}]
        with (
            mock.patch.object(outbox, "connections", {"default": database}),
            mock.patch.object(psycopg, "connect", side_effect=psycopg.OperationalError("refused")) as connect,
        ):
            engine = outbox._engine("default")
            for _ in range(2):
                with pytest.raises(OperationalError):
                    engine.connect()
        logins = [(call.kwargs.get("user"), call.kwargs["password"]) for call in connect.call_args_list]
        assert logins == [("anna", "first"), (None, "second")]
