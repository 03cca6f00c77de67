"""Small modules that the broker, the SDK and the tools all use, as in Kafka's `common`. They are not public.

Start with `clock` (time as an argument), `concurrency` (supervised tasks) and `formats`
(versions of stored and sent data).
"""
