"""Protobuf messages as protoc would generate them, including a nested one and one in another file."""

from typing import Any

from google.protobuf.descriptor_pb2 import DescriptorProto, FieldDescriptorProto, FileDescriptorProto
from google.protobuf.descriptor_pool import DescriptorPool
from google.protobuf.message_factory import GetMessageClass

STRING, INT64, MESSAGE = (
    FieldDescriptorProto.TYPE_STRING,
    FieldDescriptorProto.TYPE_INT64,
    FieldDescriptorProto.TYPE_MESSAGE,
)


def _message(name: str, *fields: tuple[str, Any, str], within: tuple[DescriptorProto, ...] = ()) -> DescriptorProto:
    described = [
        FieldDescriptorProto(
            name=field, number=number, type=kind, type_name=other or None, label=FieldDescriptorProto.LABEL_OPTIONAL
        )
        for number, (field, kind, other) in enumerate(fields, 1)
    ]
    return DescriptorProto(name=name, field=described, nested_type=within)


_pool = DescriptorPool()
_pool.Add(
    FileDescriptorProto(
        name="shop/money.proto",
        package="shop",
        syntax="proto3",
        message_type=[_message("Money", ("cents", INT64, ""), ("currency", STRING, ""))],
    )
)
_pool.Add(
    FileDescriptorProto(
        name="shop/order.proto",
        package="shop",
        syntax="proto3",
        dependency=["shop/money.proto"],
        message_type=[
            _message("Order", ("customer", STRING, ""), ("price", MESSAGE, ".shop.Money")),
            _message(
                "Delivery",
                ("street", STRING, ""),
                within=(
                    _message("Parcel", ("grams", INT64, "")),
                    _message("Drone", within=(_message("Flight", ("metres", INT64, "")),)),
                ),
            ),
        ],
    )
)


def generated(name: str) -> Any:
    """The class of a message."""
    return GetMessageClass(_pool.FindMessageTypeByName(name))


Money, Order, Delivery = map(generated, ("shop.Money", "shop.Order", "shop.Delivery"))
Parcel, Flight = map(generated, ("shop.Delivery.Parcel", "shop.Delivery.Drone.Flight"))
