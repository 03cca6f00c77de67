"""Conversion between record values and the types that handler parameters are annotated with."""
