"""Implements `ottla.sync`: blocking clients that use an event loop in another thread."""
