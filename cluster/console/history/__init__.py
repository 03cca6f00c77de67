"""Samples a node once a second and keeps its last hour in bounded memory."""
