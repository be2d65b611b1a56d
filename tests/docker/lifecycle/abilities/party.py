# Opens sockets on request, as the program of a container would. The argument is the path of a unix socket, at which each
# connection brings one request in JSON, and gets a line that begins with `ok` or `error`.
import os, socket, subprocess, sys, threading, time

NAME = os.path.basename(sys.argv[1])
GROUP = "239.1.2.3"
open_sockets = []


def new_socket(protocol, address, port, listens_to_group=False):
    s = socket.socket(type=socket.SOCK_STREAM if protocol == "tcp" else socket.SOCK_DGRAM)
    open_sockets.append(s)
    s.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    s.setsockopt(socket.SOL_SOCKET, socket.SO_BROADCAST, 1)
    if listens_to_group:
        s.setsockopt(socket.IPPROTO_IP, socket.IP_ADD_MEMBERSHIP, socket.inet_aton(GROUP) + socket.inet_aton(address))
        address = "0.0.0.0"
    s.bind((address, port))
    return s


# A request is the size of its answer. The answer begins with the server's name and the client's address.
def answer(request, client):
    return f"{NAME} {client[0]} ".encode().ljust(int(request))


def serve(s, connects):
    try:
        while s.type == socket.SOCK_STREAM:
            connection, client = s.accept()
            with connection:
                while request := connection.recv(99):
                    connection.sendall(answer(request, client))
        while True:
            request, client = s.recvfrom(99)
            if not request:
                return
            if connects:
                s.connect(client)
                s.send(answer(request, client))
            else:
                s.sendto(answer(request, client), client)
    except OSError:
        pass  # The socket is closed, or a policy has refused the answer.


def listen(protocol, address, port, connects, listens_to_group):
    s = new_socket(protocol, address, port, listens_to_group)
    if protocol == "tcp":
        s.listen()
    threading.Thread(target=serve, args=(s, connects), daemon=True).start()


def exchange(s, to, size, connects, is_group):
    request = str(size).encode()
    s.send(request) if connects else s.sendto(request, to)
    if s.type == socket.SOCK_STREAM:
        reply = s.makefile("rb").read(size)
    else:
        reply, server = s.recvfrom(65535)
        if server != to and not is_group:
            raise OSError(f"the answer for {to} comes from {server}")
    if len(reply) != size:
        raise OSError(f"the answer has {len(reply)} bytes instead of {size}")
    return reply.decode().split()


# Three exchanges with each destination in turn, on one socket. Returns the last server's name, and the address that it has seen.
def ask(protocol, address, port, connects, destinations, size, is_group, timeout):
    destinations = [(socket.gethostbyname(host), number) for host, number in destinations]
    if protocol == "icmp":
        ping = ["ping", "-c1", f"-W{max(1, int(timeout))}", f"-s{size}", destinations[0][0]]
        if subprocess.run(ping, capture_output=True).returncode:
            raise OSError("no echo")
        return []
    s = new_socket(protocol, address, port)
    s.settimeout(timeout)
    if connects:
        s.connect(destinations[0])
    if is_group:
        await_listener(s, destinations[0], timeout)
    for _ in range(3):
        for to in destinations:
            words = exchange(s, to, size, connects, is_group)
    return words


# The nodes take a moment to learn of a group's new listener.
def await_listener(s, to, timeout):
    end = time.time() + timeout
    s.settimeout(0.3)
    while time.time() < end:
        try:
            exchange(s, to, 99, False, True)
            break
        except TimeoutError:
            pass
    s.settimeout(timeout)


def close(timeout):
    while open_sockets:
        s = open_sockets.pop()
        try:
            s.shutdown(socket.SHUT_RDWR)
        except OSError:
            pass  # It is not connected, but its thread has woken up.
        s.close()
    for thread in threading.enumerate()[1:]:
        thread.join(timeout)
        if thread.is_alive():
            raise OSError("the end of a connection has not arrived")


control = socket.socket(socket.AF_UNIX)
control.bind(sys.argv[1])
control.listen()
while True:
    with control.accept()[0] as caller:
        # The image has no module for JSON.
        request = eval(caller.makefile().read(), {"true": True, "false": False})
        try:
            result = ["ok", *(globals()[request.pop("do")](**request) or [])]
        except OSError as error:
            result = ["error", str(error)]
        caller.sendall(" ".join(result).encode())
