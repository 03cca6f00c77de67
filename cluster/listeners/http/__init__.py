"""The HTTP listener: health, metrics, and the calls of ottla.v1 without gRPC."""
