"""Relays /run/stalling.sock to Docker, but never answers a request for the list of running containers."""

import asyncio
from pathlib import Path


async def relay(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    while data := await reader.read(65536):
        if b"/containers/json HTTP" in data:
            Path("/run/stalled").touch()
            continue
        writer.write(data)
    writer.close()


async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    from_docker, to_docker = await asyncio.open_unix_connection("/run/docker.sock")
    await asyncio.gather(relay(reader, to_docker), relay(from_docker, writer))


async def main() -> None:
    server = await asyncio.start_unix_server(serve, "/run/stalling.sock")
    await server.serve_forever()


asyncio.run(main())
