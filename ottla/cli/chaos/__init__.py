"""`ottla chaos` and `ottla simulate`."""
