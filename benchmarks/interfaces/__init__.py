"""Times each way in which a program writes or reads records."""
