"""The commands that read the JSON API of the console: `ottla top` and `ottla cluster report`."""
