"""`ottla.Table`: `reader.py` keeps the latest value of each key, and `table.py` updates them."""
