"""Consumer groups and their offsets: pure state machines whose records are stored in `__consumer_offsets`."""
