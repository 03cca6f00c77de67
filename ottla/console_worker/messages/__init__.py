"""Reads, decodes, masks, searches and produces the records of topics, for the page of their messages."""
