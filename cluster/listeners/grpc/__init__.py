"""The gRPC listener, which serves the API ottla.v1."""
