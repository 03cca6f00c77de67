"""Commands for certificates, users and rights."""
