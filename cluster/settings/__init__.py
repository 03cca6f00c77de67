"""A node's settings from its startup configuration and from the cluster."""
