"""Opens blocking HTTP connections, directly or through the proxy of the environment."""

import base64
import ssl
from http.client import HTTPConnection, HTTPSConnection, InvalidURL
from urllib.parse import SplitResult, unquote, urlsplit

from ottla.common.http_proxy import is_loopback


def http_connection(server: str, timeout_s: float, tls: ssl.SSLContext | None, *, use_proxy: bool) -> HTTPConnection:
    """Return a connection to host[:port]. It tunnels through the proxy, if allowed and if the environment has one.

    Raises InvalidURL.
    """

    def connection_to(address: str) -> HTTPConnection:
        if tls is None:
            return HTTPConnection(address, timeout=timeout_s)
        return HTTPSConnection(address, timeout=timeout_s, context=tls)

    direct = connection_to(server.rpartition("@")[2])
    proxy = _find_proxy("http" if tls is None else "https", f"{direct.host}:{direct.port}") if use_proxy else None
    if proxy is None:
        return direct
    headers = {}
    if proxy.username:
        login = f"{unquote(proxy.username)}:{unquote(proxy.password or '')}"
        headers["Proxy-Authorization"] = f"Basic {base64.b64encode(login.encode()).decode()}"
    address = proxy.netloc.rpartition("@")[2]
    tunnel = connection_to(address if ":" in address.rpartition("]")[2] else f"{address}:80")
    tunnel.set_tunnel(direct.host, direct.port, headers)
    return tunnel


def _find_proxy(scheme: str, address: str) -> SplitResult | None:
    # Most processes never need this module.
    from urllib.request import getproxies, proxy_bypass

    url = getproxies().get(scheme)
    if not url or is_loopback(address) or proxy_bypass(address):
        return None
    proxy = urlsplit(url if "://" in url else f"http://{url}")
    if proxy.scheme != "http":
        raise InvalidURL(f"{scheme}_proxy has the scheme {proxy.scheme}: use http://, or list {address} in no_proxy")
    return proxy
