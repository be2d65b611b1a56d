"""Asks one task through both drivers for ever, and appends a line for each round to a file.

`ok`: both answer. `lost`: ours has stopped answering, although Docker's has answered all the time.
`late`: only Docker's has returned after both had failed. `none`: Docker's fails.
"""

import os
import socket
import threading
import time

PAUSE = 0.3


def ask(name: str, timeout: float) -> str:
    """Returns the task's host name, or `!` and the error."""
    began = time.monotonic()
    try:
        with socket.create_connection((socket.gethostbyname(name), 80), timeout) as connection:
            connection.sendall(b"GET /")
            answer = connection.recv(200).split()[-2].decode()
    except (OSError, IndexError) as error:
        return f"!{error}"
    return answer if time.monotonic() - began < timeout else "!slow"


def ask_docker() -> str:
    return ask("tasks.steady_bound.steady_docker", 0.9)


answers: list[str] = []
reached = None
while True:
    control = {ask_docker()}
    request = threading.Thread(target=lambda: answers.append(ask("steady_bound.steady_ours", 6)))
    request.start()
    time.sleep(PAUSE)
    while request.is_alive():
        control.add(ask_docker())
        time.sleep(PAUSE)
    ours = answers.pop()
    if ours.startswith("!"):
        control.add(ask_docker())
    task = min(control)
    if task.startswith("!") or len(control) > 1:
        verdict, reached = "none", None
    elif not ours.startswith("!"):
        verdict, reached = "ok", task
    else:
        verdict = "lost" if reached == task else "late"
    with open(f"/share/steady-{os.environ['NODE']}", "a") as log:
        print(verdict, time.strftime("%T"), task, ours, file=log)
