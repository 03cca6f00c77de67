"""Runs the handlers of an `ottla.App` during a test."""
