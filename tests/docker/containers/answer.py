# Every container answers at port 80: TCP with HTTP, UDP with one packet. The answer is the container's host name and
# the client's address.
import os, signal, socket, threading


def say(client):
    return f"{socket.gethostname()} {client[0].removeprefix('::ffff:')}\n".encode()


def answer_request(request, client):
    with request:
        request.recv(1000)
        request.sendall(b"HTTP/1.0 200 OK\r\n\r\n" + say(client))


def answer_packets():
    packets = socket.socket(socket.AF_INET6, socket.SOCK_DGRAM)
    packets.bind(("::", 80))
    while True:
        request, client = packets.recvfrom(1000)
        # The testbed numbers its requests, and ignores an answer that does not repeat the number.
        number = request if request.startswith(b"\0") else b""
        try:
            packets.sendto(number + say(client), client)
        except PermissionError:
            pass  # An output rule has dropped the answer.


# The first process of a container only ends for signals that it handles.
signal.signal(signal.SIGTERM, lambda *_: os._exit(0))
threading.Thread(target=answer_packets, daemon=True).start()
requests = socket.create_server(("::", 80), family=socket.AF_INET6, dualstack_ipv6=True)
while True:
    threading.Thread(target=answer_request, args=requests.accept(), daemon=True).start()
