"""Asks for the name `far` as nginx does: its socket stays connected until sending fails. Each answer writes its TTL to /ttl."""

import contextlib
import pathlib
import socket
import time

QUERY = b"id\1\0\0\1\0\0\0\0\0\0\3far\0\0\1\0\1"

while True:
    with contextlib.suppress(OSError), socket.socket(type=socket.SOCK_DGRAM) as client:
        client.settimeout(1)
        client.connect(("127.0.0.11", 53))
        while client.send(QUERY):
            with contextlib.suppress(OSError):
                pathlib.Path("/ttl").write_text(str(int.from_bytes(client.recv(512)[-10:-6], "big")))
            time.sleep(0.2)
