"""Changes to topics and groups that take several requests. The command line and the console share them."""
