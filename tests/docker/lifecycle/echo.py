"""Without arguments, a server at port 80 that answers each line with its host name, and outlives SIGTERM.

With HOST PORT FILE, a client that keeps one connection. FILE has the number of answers so far, and `lost` at the end.
"""

import contextlib
import os
import pathlib
import signal
import socket
import sys
import threading
import time


def answer(connection: socket.socket) -> None:
    with contextlib.suppress(OSError), connection:
        while connection.recv(1000):
            connection.sendall(socket.gethostname().encode() + b"\n")


def write(path: str, text: str) -> None:
    pathlib.Path(path + ".new").write_text(text)
    os.replace(path + ".new", path)


def ask(host: str, port: str, path: str) -> None:
    with contextlib.suppress(OSError), socket.create_connection((host, int(port))) as connection:
        count = 0
        while connection.send(b"\n") and connection.recv(100):
            count += 1
            write(path, str(count))
            time.sleep(0.2)
            while os.path.exists("/share/pause"):
                time.sleep(0.2)
    write(path, "lost")


if sys.argv[1:]:
    ask(*sys.argv[1:])
else:
    signal.signal(signal.SIGTERM, signal.SIG_IGN)
    server = socket.create_server(("", 80))
    while True:
        threading.Thread(target=answer, args=server.accept()[:1], daemon=True).start()
