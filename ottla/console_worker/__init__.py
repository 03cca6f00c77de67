"""The console worker: a child process of a node that runs those operations of the web console that use the SDK."""
