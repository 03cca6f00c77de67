"""The types of buffers that are read without a copy."""

Buffer = bytes | bytearray | memoryview
