"""Listeners and handlers without TLS and logins, whose budgets are their own."""

from ottla.cluster.counters import RequestDurations
from ottla.cluster.limits.body_budget import BodyBudget
from ottla.cluster.limits.connection_gate import ConnectionGate
from ottla.cluster.limits.request_memory import RequestMemory
from ottla.cluster.limits.send_budget import SendBudget
from ottla.cluster.limits.stream_limiter import StreamLimiter
from ottla.cluster.listeners.grpc.handlers.messaging.consume import GrpcConsume
from ottla.cluster.listeners.grpc.handlers.messaging.publish import GrpcPublish
from ottla.cluster.listeners.grpc.handlers.messaging.pull import GrpcPull
from ottla.cluster.listeners.http.server import HttpListener
from ottla.cluster.listeners.kafka.server import KafkaLimits, KafkaListener
from ottla.cluster.listeners.listener_security import ListenerSecurity
from ottla.cluster.security.authentication.settings import SaslSettings
from ottla.cluster.settings.endpoints import Endpoint
from ottla.cluster.settings.security_protocols import SecurityProtocol


def without_tls(protocol=SecurityProtocol.PLAINTEXT, sasl=None):
    return ListenerSecurity(protocol, None, sasl or SaslSettings(()), ConnectionGate())


def http_listener(name="HTTP", host="127.0.0.1", security=None, unsent=None, bodies=None):
    endpoint = Endpoint(name, host, 0)
    return HttpListener(endpoint, security or without_tls(), unsent or SendBudget(), bodies or BodyBudget())


def kafka_listener(limits=None, security=None):
    endpoint = Endpoint("KAFKA", "127.0.0.1", 0)
    return KafkaListener(endpoint, limits or KafkaLimits(), RequestDurations(), security or without_tls())


def publish_handler(broker):
    messaging = broker.messaging
    return GrpcPublish(messaging.publish, broker.clock, RequestDurations(), messaging.delays, RequestMemory())


def consume_handler(broker):
    traffic = broker.environment.counters.traffic
    return GrpcConsume(broker.messaging.deliveries, broker.admin, broker.authorizer, traffic, SendBudget())


def pull_handler(broker, waiting=None):
    traffic, waiting = broker.environment.counters.traffic, waiting or StreamLimiter().waiting_pulls
    return GrpcPull(broker.messaging.pulls, broker.admin, broker.authorizer, traffic, waiting)
