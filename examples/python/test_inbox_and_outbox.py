"""Stores and announces each payment exactly once."""

import asyncio

import msgspec
from sqlalchemy import func, select
from sqlalchemy.ext.asyncio import async_sessionmaker, create_async_engine
from sqlalchemy.orm import DeclarativeBase, Mapped, mapped_column

import ottla
from ottla.database import Database, Inbox, Outbox


class Base(DeclarativeBase):
    pass


class Payment(Base):
    __tablename__ = "payments"
    id: Mapped[int] = mapped_column(primary_key=True)
    customer: Mapped[str]


class Order(msgspec.Struct):
    customer: str


def billing(url: str, bootstrap: str, orders: str, payments: str) -> ottla.App:
    new_session = async_sessionmaker(create_async_engine(url))
    inbox = Inbox("billing")
    outbox = Outbox(Database(url), bootstrap)
    app = ottla.App("billing", bootstrap=bootstrap, lifespan=outbox.running)

    @app.listen(orders)
    async def charge(order: Order, message: ottla.Message) -> None:
        async with new_session() as session, session.begin():
            if await inbox.first_time(session, message):
                session.add(Payment(customer=order.customer))
                outbox.add(session, payments, {"paid": order.customer}, key=order.customer)

    return app


def test_an_order_is_paid_once(ottla_cluster, tmp_path):
    url = f"sqlite+aiosqlite:///{tmp_path}/billing.db"
    orders, payments = ottla_cluster.topic(), ottla_cluster.topic()

    async def work():
        engine = create_async_engine(url)
        async with engine.begin() as connection:
            await connection.run_sync(Base.metadata.create_all)
        async with billing(url, ottla_cluster.grpc, orders, payments):
            ottla_cluster.send(orders, [{"customer": "ann"}, {"customer": "otto"}])
            told = await asyncio.to_thread(ottla_cluster.read, payments, 2, timeout=60)
        assert {record.key for record in told} == {b"ann", b"otto"}
        async with engine.begin() as connection:
            assert await connection.scalar(select(func.count(Payment.id))) == 2

    asyncio.run(work())
