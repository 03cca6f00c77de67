"""Gives a node a budget for consumers that the endurance test fills at once, so that any further growth is a leak."""

from ottla.cluster.messaging.consumers import consumer_registry

consumer_registry.DEFAULT_BYTES = 4 << 20
