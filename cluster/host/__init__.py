"""Several nodes on one host: `ottla server --nodes`. A single node imports nothing of this package."""
