"""Wraps a function that processes single records."""

from collections.abc import Callable
from typing import Any

from ottla.app.handlers.acknowledgment import Acknowledgment
from ottla.app.handlers.cancellation import clear_cancellation
from ottla.app.handlers.errors import AppError, Drop
from ottla.app.handlers.function import Function
from ottla.app.handlers.lease import current_lease
from ottla.app.handlers.message import Message
from ottla.payloads.decoding import Decoder
from ottla.payloads.errors import AnnotationError
from ottla.payloads.schemas import Schemas


class Handler:
    """Calls a function with the arguments that its annotations request: a Message, an Acknowledgment and the
    payload.
    """

    def __init__(self, function: Function, schemas: Schemas | None, *, manual: bool) -> None:
        """Raises AppError with the name of an unsupported parameter.

        Args:
            manual: The handler settles an Acknowledgment.
        """
        self._function = function
        self.name = function.name
        self._manual = manual
        self._message = self._payload = self._acknowledgment = ""
        self._decoder: Decoder | None = None
        for name, annotation in function.parameters:
            if annotation is Message:
                self._message = name
            elif annotation is Acknowledgment:
                self._acknowledgment = name
            elif self._payload:
                raise AppError(
                    f"{self.name} has two parameters for the payload, {self._payload} and {name}; annotate one of them "
                    "with ottla.Message, or leave it out"
                )
            else:
                self._payload, self._decoder = name, decoder(self.name, name, annotation, schemas)
        if manual != bool(self._acknowledgment):
            raise AppError(
                f"{self.name} {'needs' if manual else 'has'} a parameter annotated with ottla.Acknowledgment"
                f"{'' if manual else '; use listen(..., ack=Ack(manual=True))'}"
            )

    async def call(
        self,
        message: Message,
        when_unsettled: Callable[[Message], None],
        when_called: Callable[[int], None] | None,
        dropped: list[Drop],
    ) -> Any:
        """Return the function's result, or None if it raises Drop.

        Args:
            when_unsettled: Is called if the function has returned without settling its Acknowledgment.
            when_called: Gets the offset just before the function is called.
            dropped: Collects the Drop.

        Raises:
            PayloadError: The value cannot be decoded.
        """
        given: dict[str, Any] = {}
        if self._decoder is not None:
            given[self._payload] = await self._decoder.decode(message.value)
        if self._message:
            given[self._message] = message
        if when_called is not None:
            when_called(message.offset)
        if not self._manual:
            return await self._function.call(given, {Message: message}, dropped.append)
        acknowledgment = given[self._acknowledgment] = Acknowledgment()

        def when_dropped(drop: Drop) -> None:
            dropped.append(drop)
            acknowledgment.ack()

        result = await self._function.call(given, {Message: message}, when_dropped)
        if not acknowledgment.is_settled:
            await clear_cancellation()
            when_unsettled(message)
        with current_lease().waiting_for_acknowledgment():
            error = await acknowledgment.settled()
        if error is not None:
            raise error
        return result


def decoder(function: str, parameter: str, annotation: Any, schemas: Schemas | None) -> Decoder:
    """Return the decoder of a payload parameter. Raises AppError with the parameter's name."""
    try:
        return Decoder(annotation, schemas)
    except AnnotationError as error:
        raise AppError(f"{function}, parameter {parameter}: {error}") from error
