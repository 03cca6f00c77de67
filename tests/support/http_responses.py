"""Reads raw HTTP responses."""

import asyncio


async def answers(port: int, sent: bytes) -> bytes:
    """Send bytes, and return everything that arrives until the server closes the connection."""
    reader, writer = await asyncio.open_connection("127.0.0.1", port)
    writer.write(sent)
    try:
        return await reader.read()
    finally:
        writer.close()
