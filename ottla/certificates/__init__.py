"""Keys and certificates for nodes and clients: reading, checking and issuing them."""
