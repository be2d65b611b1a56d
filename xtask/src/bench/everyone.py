"""Sends a query a second from each of Docker's containers until /stop exists, and repeats none.

The names alternate between the service `s0` and one that this program answers as the host's resolver. It prints the numbers of
containers, queries and failures, and the longest time in seconds.
"""

import os
import pathlib
import selectors
import socket
import sys
import threading
import time

PATIENCE = 5
NAMES = [b"\2s0", b"\3www\7example"]


def resolve() -> None:
    while True:
        query, asker = resolver.recvfrom(512)
        question = query[12 : query.index(0, 12) + 5]
        record = b"\xc0\x0c\0\1\0\1\0\0\0\0\0\4\xc6\x33\x64\1"
        resolver.sendto(query[:2] + b"\x81\x80\0\1\0\1\0\0\0\0" + question + record, asker)


def client_in(path: pathlib.Path) -> socket.socket | None:
    with path.open() as namespace:
        os.setns(namespace.fileno(), os.CLONE_NEWNET)
    # The kernel writes 127.0.0.11 like this.
    if "0B00007F" not in pathlib.Path("/proc/thread-self/net/udp").read_text():
        return None
    return socket.socket(type=socket.SOCK_DGRAM | socket.SOCK_NONBLOCK)


resolver = socket.socket(type=socket.SOCK_DGRAM)
resolver.bind((sys.argv[1], 53))
threading.Thread(target=resolve, daemon=True).start()
clients = [client for path in pathlib.Path("/netns").iterdir() if (client := client_in(path))]
selector = selectors.DefaultSelector()
for client in clients:
    selector.register(client, selectors.EVENT_READ)
pathlib.Path("/started").touch()

waiting: dict[bytes, float] = {}
count, failures, longest, started, ended = 0, 0, 0.0, time.monotonic(), 0.0
while not ended or waiting and time.monotonic() < ended + PATIENCE:
    if not ended and os.path.exists("/stop"):
        ended = time.monotonic()
    while not ended and count < (time.monotonic() - started) * len(clients):
        turn, place = divmod(count, len(clients))
        number = (count % 65536).to_bytes(2, "big")
        failures += number in waiting
        waiting[number] = time.monotonic()
        query = number + b"\1\0\0\1\0\0\0\0\0\0" + NAMES[(turn + place) % 2] + b"\0\0\1\0\1"
        clients[place].sendto(query, ("127.0.0.11", 53))
        count += 1
    time.sleep(0.005)
    for key, _ in selector.select(0):
        reply = os.read(key.fd, 512)
        longest = max(longest, time.monotonic() - waiting.pop(reply[:2]))
        failures += reply[7] == 0
print(len(clients), count, failures + len(waiting), longest)
