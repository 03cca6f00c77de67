"""Migrations of the tables of inbox and outbox, written by `makemigrations`."""
