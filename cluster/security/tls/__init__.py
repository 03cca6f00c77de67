"""TLS on the listeners of a node and between nodes."""
