"""Dead letters for users: find, read, edit, redrive and discard them.

Start with `open_dead_letters.py`. `redriver.py` writes the decisions to the retry logs, whose formats are in
`ottla.retries.core`. `pending_retries.py` shows the records that still wait for a retry.
"""
