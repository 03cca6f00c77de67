"""The shop's tables, which billing uses as well."""

import os

from sqlalchemy.ext.asyncio import async_sessionmaker, create_async_engine
from sqlalchemy.orm import DeclarativeBase, Mapped, mapped_column

URL = os.environ["SHOP_DATABASE"]
engine = create_async_engine(URL)
new_session = async_sessionmaker(engine)


class Base(DeclarativeBase):
    """The base class of all tables."""


class Customer(Base):
    """orders: how many the customer has placed."""

    __tablename__ = "customers"
    name: Mapped[str] = mapped_column(primary_key=True)
    orders: Mapped[int]


class Order(Base):
    """number: the customer's first, second, third ... order."""

    __tablename__ = "orders"
    id: Mapped[int] = mapped_column(primary_key=True)
    customer: Mapped[str]
    number: Mapped[int]
    cents: Mapped[int]


class Payment(Base):
    """An order that was charged."""

    __tablename__ = "payments"
    id: Mapped[int] = mapped_column(primary_key=True)
    customer: Mapped[str]
    number: Mapped[int]
    cents: Mapped[int]


class Mail(Base):
    """A receipt that was sent to a customer."""

    __tablename__ = "mails"
    id: Mapped[int] = mapped_column(primary_key=True)
    customer: Mapped[str]
    number: Mapped[int]
