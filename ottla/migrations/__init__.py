"""Reads the stored forms that no release writes any more. Pure.

A migration converts a form where it is read, and rewrites nothing. So a crash cannot interrupt one, and a backup in a
read-only store opens, too. Each function names its form, and `tests/ottla/migrations` has a test for it.

Forms that only lack a field need no migration, because the field has a default.
"""
