"""An upstream resolver and a client.

serve ADDRESS               has records of all types for the names below `example`, and denies all others
ask SEED COUNT NETWORK …    prints generated questions with their answers. Each further argument is ADDRESS=LABEL
"""

import ipaddress
import random
import re
import socket
import sys
import threading

TYPES = {"A": 1, "NS": 2, "SOA": 6, "PTR": 12, "MX": 15, "TXT": 16, "AAAA": 28, "SRV": 33, "HTTPS": 65, "CAA": 257}
HOST = b"\2ns\7example\0"
RECORDS = {
    1: bytes([198, 51, 100, 1]),
    2: HOST,
    6: HOST + HOST + bytes(20),
    15: b"\0\1" + HOST,
    16: b"\4text",
    257: b"\0\5issueca.example",
}

# `{}` stands for the network, which makes names unique in the swarm.
NAMES = "web-{} db-{} plain-{} www shared old new both site.example shop.example old.corp.example new.corp.example nobody other.example"

# The test looks for the answers to these, whatever the seed.
FIRST = ["old", "new"]


def wire(name: str) -> bytes:
    return b"".join(bytes([len(label)]) + label.encode() for label in name.split(".")) + b"\0"


def read_name(message: bytes, at: int) -> tuple[str, int]:
    labels = []
    while 0 < message[at] < 0xC0:
        labels.append(message[at + 1 : at + 1 + message[at]].decode())
        at += message[at] + 1
    if message[at]:
        labels.append(read_name(message, int.from_bytes(message[at : at + 2], "big") & 0x3FFF)[0])
        at += 1
    return ".".join(labels), at + 1


def reply_to(query: bytes) -> bytes:
    name, end = read_name(query, 12)
    exists = name.lower().endswith(".example")
    data = RECORDS.get(int.from_bytes(query[end : end + 2], "big"), b"") if exists else b""
    record = data and b"\xc0\x0c" + query[end : end + 4] + bytes([0, 0, 0, 5, 0, len(data)]) + data
    header = bytes([0x81, 0x80 if exists else 0x83, 0, 1, 0, bool(data), 0, 0, 0, 0])
    return query[:2] + header + query[12 : end + 4] + record


def read_framed(stream: socket.socket) -> bytes:
    file = stream.makefile("rb")
    return file.read(int.from_bytes(file.read(2), "big"))


def framed(message: bytes) -> bytes:
    return len(message).to_bytes(2, "big") + message


def serve(address: str) -> None:
    def serve_streams() -> None:
        while True:
            with listener.accept()[0] as stream:
                stream.sendall(framed(reply_to(read_framed(stream))))

    listener = socket.create_server((address, 53))
    threading.Thread(target=serve_streams).start()
    datagrams = socket.socket(type=socket.SOCK_DGRAM)
    datagrams.bind((address, 53))
    while True:
        query, client = datagrams.recvfrom(512)
        datagrams.sendto(reply_to(query), client)


def exchange(name: str, kind: str, is_tcp: bool) -> list[str]:
    """The reply's code, and its records without their TTL."""
    query = b"\0\7\1\0\0\1\0\0\0\0\0\0" + wire(name) + TYPES[kind].to_bytes(2, "big") + b"\0\1"
    with socket.socket(type=socket.SOCK_STREAM if is_tcp else socket.SOCK_DGRAM) as client:
        client.settimeout(20)
        client.connect(("127.0.0.11", 53))
        client.sendall(framed(query) if is_tcp else query)
        reply = read_framed(client) if is_tcp else client.recv(4096)
    found, at = [{0: "NOERROR", 3: "NXDOMAIN"}.get(reply[3] & 15, "failure")], len(query)
    for _ in range(reply[7]):
        at = read_name(reply, at)[1] + 10
        data = reply[at : at + int.from_bytes(reply[at - 2 : at], "big")]
        found.append(socket.inet_ntoa(data) if kind == "A" else read_name(reply, at)[0] if kind == "PTR" else data.hex())
        at += len(data)
    return found


def search(name: str) -> list[str]:
    """The same through the C library, which tries the search domains."""
    try:
        return ["NOERROR", *socket.gethostbyname_ex(name)[2]]
    except OSError:
        return ["NXDOMAIN"]


def ask(seed: str, count: str, network: str, *labelled: str) -> None:
    labels = dict(pair.split("=") for pair in labelled)
    draw = random.Random(seed)
    for number in range(int(count)):
        kind = draw.choice(["A", "A", "A", "search", "search", *TYPES])
        name = draw.choice(["", "", "tasks."]) + draw.choice(NAMES.split()) + draw.choice(["", "", ".{}"])
        case = draw.choice([str.lower, str.upper])
        if number < len(FIRST):
            kind, name, case = "A", FIRST[number], str.lower
        name, asked = case(name), case(name.replace("{}", network))
        if kind == "PTR":
            address = draw.choice(sorted(labels, key=labels.__getitem__))
            name, asked = labels[address], ipaddress.ip_address(address).reverse_pointer
        is_tcp = draw.random() < 0.2
        code, *records = search(asked) if kind == "search" else exchange(asked, kind, is_tcp)
        # The name of a task has its slot and its random ID.
        shown = (re.sub(r"\.\d+\.\w{25}", ".TASK", labels.get(it, it).replace(network, "{}")) for it in records)
        print(kind, name, "=", code, *sorted(shown))


if sys.argv[1] == "serve":
    serve(sys.argv[2])
else:
    ask(*sys.argv[2:])
