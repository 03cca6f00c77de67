"""The requests of `ottla.Admin`, by subject. Its methods document the arguments. `calls.py` chooses the nodes."""
