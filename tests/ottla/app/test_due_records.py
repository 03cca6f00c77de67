"""A record is handled when it is due, also if nothing else happens in its partition."""

from ottla import App, Message, RetryTopics
from ottla.testing import TestApp


def test_a_retry_that_waits_behind_another_of_its_key_is_handled() -> None:
    app, handled = App("shop"), list[str]()

    @app.listen("orders", retry=RetryTopics(2, "1m"))
    async def handle(value: str, message: Message) -> None:
        if message.attempt == 1:
            raise ConnectionError
        handled.append(value)

    with TestApp(app) as test:
        for value in ("first", "second"):
            test.run(app.send("orders", value, key="ann"))
            test.advance("10s")
        test.advance("1m")
    assert handled == ["first", "second"]
