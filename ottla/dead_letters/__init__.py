"""Dead letters for users: find, read, edit, redrive and discard them."""
