"""Sends a query a second from each of Docker's containers until /stop exists, and repeats none.

The names alternate between the service `s0` and one that this program answers as the host's resolver. It prints the numbers of
containers, queries and failures, and the longest time in seconds.
"""

import os
import pathlib
import selectors
import socket
import subprocess
import sys
import time

PATIENCE = 5
NAMES = [b"\2s0", b"\3www\7example"]


def resolve() -> None:
    while True:
        query, asker = resolver.recvfrom(512)
        question = query[12 : query.index(0, 12) + 5]
        record = b"\xc0\x0c\0\1\0\1\0\0\0\0\0\4\xc6\x33\x64\1"
        resolver.sendto(query[:2] + b"\x81\x80\0\1\0\1\0\0\0\0" + question + record, asker)


def client_in(namespace: pathlib.Path) -> socket.socket:
    """The image's Python cannot change its namespace, so a child makes the socket."""
    make = "import socket; made = socket.socket(type=socket.SOCK_DGRAM); socket.send_fds(socket.socket(fileno=0), [b'.'], [made.fileno()])"
    ours, theirs = socket.socketpair()
    with ours, theirs:
        subprocess.run(["nsenter", f"--net={namespace}", "python3", "-S", "-c", make], stdin=theirs, check=True)
        return socket.socket(fileno=socket.recv_fds(ours, 1, 1)[1][0])


resolver = socket.socket(type=socket.SOCK_DGRAM)
resolver.bind((sys.argv[1], 53))
if os.fork() == 0:
    resolve()
# Docker names the namespaces of containers by hexadecimal digits, and its own by words.
clients = [client_in(path) for path in pathlib.Path("/netns").glob("[0-9a-f]" * 12)]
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
