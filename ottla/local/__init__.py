"""Runs a cluster of processes on this machine."""
