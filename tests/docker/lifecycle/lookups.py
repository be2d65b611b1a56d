"""Starts 200 lookups a second until /stop exists, then prints their number and the failures."""

import os
import socket
import sys
import threading
import time

failures: list[str] = []


def look_up(name: str) -> None:
    try:
        socket.getaddrinfo(name, None, socket.AF_INET)
    except OSError as error:
        failures.append(f"{name}: {error}")


names = sys.argv[1:]
started = time.monotonic()
count = 0
while not os.path.exists("/stop"):
    threading.Thread(target=look_up, args=[names[count % len(names)]]).start()
    count += 1
    time.sleep(max(0, started + count / 200 - time.monotonic()))
for thread in threading.enumerate():
    if thread is not threading.current_thread():
        thread.join()
print(count, len(failures), *set(failures))
