"""The methods of `ottla.Admin` that do more than send their arguments, by subject. `calls.py` chooses the nodes."""
