"""Communication between nodes: the interface, and its implementation over gRPC and TCP."""
