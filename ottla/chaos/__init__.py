"""Chaos testing: runs clients against a cluster under faults, and judges what they saw (docs/guides/chaos.md)."""
