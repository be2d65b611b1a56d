"""Relays /out/docker.sock to /docker.sock, but never answers a request that contains the argument."""

import socket
import sys
import threading


def relay(source: socket.socket, sink: socket.socket, may_stall: bool) -> None:
    is_stalled = False
    while data := source.recv(65536):
        if may_stall and sys.argv[1].encode() in data:
            is_stalled = True
            print("stalled", flush=True)
        else:
            sink.sendall(data)
    if is_stalled:
        print("abandoned", flush=True)
    sink.shutdown(socket.SHUT_WR)


server = socket.socket(socket.AF_UNIX)
server.bind("/out/docker.sock")
server.listen()
while True:
    client, _ = server.accept()
    docker = socket.socket(socket.AF_UNIX)
    docker.connect("/docker.sock")
    threading.Thread(target=relay, args=(client, docker, True)).start()
    threading.Thread(target=relay, args=(docker, client, False)).start()
