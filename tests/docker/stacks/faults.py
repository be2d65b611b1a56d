# Resolvers with faults, and their client.
#   serve ADDRESS…      the Nth label of a name tells the Nth resolver what to do
#   ask SEED COUNT      sends generated queries all at once, and prints each with its reply
import random, socket, sys, threading, time

FAULTS = ["fine", "dead", "slow", "refusing", "failing", "denying", "truncating"]
CODES = {"failing": 2, "denying": 3, "refusing": 5}
# Docker waits 4 s for each resolver.
SLOW, PATIENCE = 2.2, 25


def start(function, *arguments):
    thread = threading.Thread(target=function, args=arguments)
    thread.start()
    return thread


def read(stream):
    file = stream.makefile("rb")
    return file.read(int.from_bytes(file.read(2), "big"))


def write(stream, message):
    stream.sendall(len(message).to_bytes(2, "big") + message)


def answer(query, place, address, is_tcp, send):
    at = 12
    for _ in range(place):
        at += query[at] + 1
    fault = query[at + 1 : at + 1 + query[at]].decode()
    time.sleep({"slow": SLOW, "dead": 10}.get(fault, 0))
    is_cut = fault == "truncating" and not is_tcp
    count = 0 if is_cut or fault in CODES else 100 if fault == "truncating" else 1
    flags = bytes([0x81 | is_cut << 1, 0x80 | CODES.get(fault, 0), 0, 1, 0, count, 0, 0, 0, 0])
    record = b"\xc0\x0c\0\1\0\1\0\0\0\7\0\4" + socket.inet_aton(address)
    if fault != "dead":
        send(query[:2] + flags + query[12 : query.index(0, 12) + 5] + record * count)


def serve_datagrams(place, address):
    server = socket.socket(type=socket.SOCK_DGRAM)
    server.bind((address, 53))
    while True:
        query, client = server.recvfrom(512)
        start(answer, query, place, address, False, lambda reply, to=client: server.sendto(reply, to))


def serve_streams(place, address):
    def serve_one(stream):
        answer(read(stream), place, address, True, lambda reply: write(stream, reply))

    server = socket.create_server((address, 53), backlog=512)
    while True:
        start(serve_one, server.accept()[0])


def serve(*addresses):
    for place, address in enumerate(addresses):
        start(serve_datagrams, place, address)
        start(serve_streams, place, address)
    threading.Event().wait()


def ask(seed, count):
    def ask_one(name, is_tcp, has_edns):
        labels = b"".join(bytes([len(label)]) + label.encode() for label in name.split("."))
        query = b"\0\7\1\0\0\1\0\0\0\0\0" + bytes([has_edns]) + labels + b"\0\0\1\0\1"
        query += b"\0\0\x29\x04\xd0\0\0\0\0\0\0" * has_edns
        with socket.socket(type=socket.SOCK_STREAM if is_tcp else socket.SOCK_DGRAM) as client:
            client.settimeout(PATIENCE)
            client.connect(("127.0.0.11", 53))
            write(client, query) if is_tcp else client.send(query)
            replies[name] = f"tcp={is_tcp} edns={has_edns} {(read(client) if is_tcp else client.recv(65536)).hex()}"

    dice, replies, threads = random.Random(seed), {}, []
    for number in range(int(count)):
        name = f"{dice.choice(FAULTS)}.{dice.choice(FAULTS)}.n{number}.example"
        threads.append(start(ask_one, name, dice.random() < 0.5, dice.random() < 0.5))
    for thread in threads:
        thread.join()
    for name in sorted(replies):
        print(name, replies[name])


{"serve": serve, "ask": ask}[sys.argv[1]](*sys.argv[2:])
