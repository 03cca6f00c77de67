"""Tools that keep a node's single event loop responsive."""
