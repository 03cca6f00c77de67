"""Serves the health and the metrics of an app's processes: `ottla run --http`."""

import logging
import sys
from collections.abc import Callable

import structlog

from ottla.app.monitoring.metrics import AppReport
from ottla.app.monitoring.metrics_text import metrics_text
from ottla.cli import exits
from ottla.cli.handlers.worker_pool import ServedApp
from ottla.cli.terminal import echo
from ottla.cluster.limits.body_budget import BodyBudget
from ottla.cluster.limits.connection_gate import ConnectionGate
from ottla.cluster.limits.send_budget import SendBudget
from ottla.cluster.listeners.http.hosts import AllowedHosts
from ottla.cluster.listeners.http.origins import AllowedOrigins
from ottla.cluster.listeners.http.router import HttpRequest, HttpResponse, HttpRouter, json
from ottla.cluster.listeners.http.server import HttpListener
from ottla.cluster.listeners.listener_security import ListenerSecurity
from ottla.cluster.ports import ListenerError
from ottla.cluster.security.authentication.settings import SaslSettings
from ottla.cluster.settings.endpoints import Endpoint
from ottla.cluster.settings.security_protocols import SecurityProtocol
from ottla.common.prometheus import PLAIN


class _AnyHost(AllowedHosts):
    """Accepts every name of the service: there is nothing secret to read here, and nothing to change."""

    def __init__(self) -> None:
        super().__init__([])

    def passes(self, host: str) -> bool:  # noqa: ARG002
        """Accept any `Host` header."""
        return True


def _livez(report: AppReport) -> HttpResponse:
    """Return 200, or 503 if only a restart helps."""
    health = report.health
    return json(200 if health.live else 503, {"live": health.live, "reason": "" if health.live else health.reason})


def _readyz(report: AppReport) -> HttpResponse:
    """Return 200 if the app processes records, or 503 with the reason."""
    return json(200 if report.health.ready else 503, {"ready": report.health.ready, "reason": report.health.reason})


def _metrics(report: AppReport) -> HttpResponse:
    """Return the metrics of all processes for Prometheus."""
    return HttpResponse(200, PLAIN, [metrics_text(report).encode()])


class _ReportPage:
    """Shows a part of the app's current report."""

    def __init__(self, served: ServedApp, respond: Callable[[AppReport], HttpResponse]) -> None:
        self._served = served
        self._respond = respond

    async def get(self, _request: HttpRequest, /) -> HttpResponse:
        return self._respond(await self._served.report())


class Monitoring:
    """Answers /livez, /readyz and /metrics for all processes together."""

    def __init__(self, address: str, served: ServedApp) -> None:
        """Bind the address, host:port. Ends the command if that is impossible."""
        host, _, port = address.rpartition(":")
        if not port.isdigit() or int(port) > 65535:
            exits.fail(f"--http {address}: write host:port, for example 127.0.0.1:8081")
        # The listener's own log lines are for nodes.
        structlog.configure(
            wrapper_class=structlog.make_filtering_bound_logger(logging.ERROR),
            logger_factory=structlog.PrintLoggerFactory(sys.stderr),
        )
        endpoint = Endpoint("HTTP", host or "0.0.0.0", int(port))
        security = ListenerSecurity(SecurityProtocol.PLAINTEXT, None, SaslSettings(()), ConnectionGate())
        try:
            self._listener = HttpListener(endpoint, security, SendBudget(), BodyBudget())
        except ListenerError as error:
            exits.fail(f"--http {address}: the port is in use, or the address is not this machine's ({error})")
        responses = {"/livez": _livez, "/readyz": _readyz, "/metrics": _metrics}
        pages = {path: _ReportPage(served, respond) for path, respond in responses.items()}
        self._site = HttpRouter(_AnyHost(), pages, AllowedOrigins([]), logins=None)
        host = host or "127.0.0.1"
        echo(f"ottla: http://{host}:{self._listener.port} serves /livez, /readyz and /metrics", err=True)

    async def run(self) -> None:
        """Serve until cancelled."""
        await self._listener.run(self._site)
