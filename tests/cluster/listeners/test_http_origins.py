"""Which web pages may call a node from a browser (CORS)."""

from collections.abc import Mapping

import pytest

from ottla.cluster.listeners.http.origins import AllowedOrigins
from ottla.cluster.settings import node_config
from ottla.errors import OttlaError
from tests.support.http_calls import HELLO, JSON, PUBLISH, Client, Publisher, with_listener

SHOP = "https://shop.example"
ORIGINS = AllowedOrigins([SHOP, "http://LocalHost:5173"])
ASKED = {
    "Access-Control-Request-Method": "POST",
    "Access-Control-Request-Headers": "connect-protocol-version,connect-timeout-ms,content-type",
}


def permissions(headers: Mapping[str, str]) -> dict[str, str]:
    """Return the CORS headers."""
    return {name: value for name, value in headers.items() if name.startswith("access-control")}


@pytest.mark.parametrize("origin", [SHOP, "http://localhost:5173"])
def test_an_allowed_page_may_ask_then_publish_and_read_the_answer(origin: str) -> None:
    async def use(port: int, publisher: Publisher, _calls: object) -> None:
        client = await Client.to(port)
        status, told, _ = await client.call(b"", {"Origin": origin, **ASKED}, method="OPTIONS")
        assert status == 200
        assert told["access-control-allow-origin"] == origin
        assert "POST" in told["access-control-allow-methods"]
        allowed = told["access-control-allow-headers"].lower().split(", ")
        assert set(ASKED["Access-Control-Request-Headers"].split(",")) <= set(allowed)
        assert publisher.got == []
        status, told, _ = await client.call(HELLO, {**JSON, "Origin": origin})
        assert (status, told["vary"]) == (200, "Origin")
        assert permissions(told) == {"access-control-allow-origin": origin}
        # A page must be able to read why its call was refused, too.
        status, told, _ = await client.call(b'{"topic":"nowhere"}', {**JSON, "Origin": origin})
        assert (status, told["access-control-allow-origin"]) == (404, origin)

    with_listener(use, origins=ORIGINS)


@pytest.mark.parametrize(
    "origin",
    [
        "https://evil.example",
        "http://shop.example",
        "https://shop.example:8443",
        "https://a.shop.example",
        "https://shop.example.evil.example",
        "null",
        "",
    ],
)
def test_other_pages_get_no_permission(origin: str) -> None:
    async def use(port: int, _publisher: Publisher, _calls: object) -> None:
        client = await Client.to(port)
        status, told, _ = await client.call(b"", {"Origin": origin, **ASKED}, method="OPTIONS")
        assert (status, told["vary"], permissions(told)) == (405, "Origin", {})
        status, told, _ = await client.call(b"", {"Origin": origin}, "/livez", "GET")
        assert (status, told["vary"], permissions(told)) == (200, "Origin", {})

    with_listener(use, origins=ORIGINS)


def test_an_allowed_page_cannot_call_by_a_name_that_is_not_the_nodes() -> None:
    async def use(port: int, _publisher: Publisher, _calls: object) -> None:
        headers = {"Origin": SHOP, "Host": "evil.example", **ASKED}
        status, told, _ = await (await Client.to(port)).call(b"", headers, PUBLISH, "OPTIONS")
        assert status == 421
        assert "access-control-allow-methods" not in told

    with_listener(use, origins=ORIGINS)


@pytest.mark.parametrize("value", ["", SHOP, f"{SHOP},http://localhost:5173", f"{SHOP} , capacitor://localhost"])
def test_origins_are_taken_as_browsers_send_them(value: str) -> None:
    assert node_config.load(None, {}, [f"http.allowed.origins={value}"])


@pytest.mark.parametrize("value", ["*", "shop.example", f"{SHOP}/", "https://*.example"])
def test_an_invalid_origin_is_rejected_at_startup(value: str) -> None:
    with pytest.raises(OttlaError, match=r"http\.allowed\.origins"):
        node_config.load(None, {}, [f"http.allowed.origins={value}"])
