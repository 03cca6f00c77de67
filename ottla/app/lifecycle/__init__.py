"""How an app starts, stops and reports whether it works."""
