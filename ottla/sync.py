"""Ottla without asyncio: the same clients, with blocking methods.

    with ottla.sync.Producer("localhost:9090") as producer:
        print(producer.send_and_wait("orders", b"one apple", key=b"apple"))

All of a process's blocking clients share one event loop in one background thread, because gRPC's asyncio API
supports only one loop (grpc/grpc#25364). Their methods may be called from any thread.
"""

from ottla.client.blocking.admin import Admin
from ottla.client.blocking.consumer import Consumer
from ottla.client.blocking.producer import Producer
from ottla.client.blocking.state import State
from ottla.client.blocking.table import Table
from ottla.client.blocking.transaction import Transaction

__all__ = ["Admin", "Consumer", "Producer", "State", "Table", "Transaction"]
