"""Knows the stored forms that no release writes any more, and how an old cluster gets to the lowest level.

Most migrations convert a form where it is read, and rewrite nothing. So a crash cannot interrupt one, and a backup in a
read-only store opens, too. What needs the whole metadata is changed in the log entry that raises the level. Each
function names its form, and `tests/ottla/migrations` has a test for it.

Forms that only lack a field need no migration, because the field has a default.

The code that reads today's forms imports this package, so it takes plain values and encoded records.
"""
