"""Relays /out/docker.sock to /docker.sock, but never answers a request for the list of running containers."""

import socket
import threading


def relay(source: socket.socket, sink: socket.socket) -> None:
    while data := source.recv(65536):
        if b"/containers/json HTTP" in data:
            print("stalled", flush=True)
        else:
            sink.sendall(data)
    sink.shutdown(socket.SHUT_WR)


server = socket.socket(socket.AF_UNIX)
server.bind("/out/docker.sock")
server.listen()
while True:
    client, _ = server.accept()
    docker = socket.socket(socket.AF_UNIX)
    docker.connect("/docker.sock")
    threading.Thread(target=relay, args=(client, docker)).start()
    threading.Thread(target=relay, args=(docker, client)).start()
