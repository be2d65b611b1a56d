"""Sends probes through every interface of a container, and notes those that arrive: `probe.py PARTY OUTSIDE SUBNET…`.

`record.rs` describes the probes and the lines of the log.
"""

import fcntl
import itertools
import os
import socket
import struct
import sys
import time

PORT = 7000
TARGET_PORT = 7001
SOURCE_PORT = 7002
BROADCAST = "255.255.255.255"
ETH_P_IP = 0x0800
SIOCGIFADDR = 0x8915
TICK = 0.04
# The addresses of the subnets are spread over so many ticks.
SLICES = 6
# Only packets in quick succession use the flow cache.
BURST = 4

party, outside, *subnets = sys.argv[1:]
name = f"{party}@{os.environ['NODE']}"
log = os.open("/probes/log", os.O_WRONLY | os.O_APPEND)
own = {BROADCAST}


def addresses(subnet: str) -> list[str]:
    """Those of its containers and virtual IPs. The subnet begins at a zero."""
    base, length = subnet.split("/")
    return [f"{base[:-1]}{last}" for last in range(2, 2 ** (32 - int(length)) - 1)]


def udp() -> socket.socket:
    made = socket.socket(type=socket.SOCK_DGRAM | socket.SOCK_NONBLOCK)
    made.setsockopt(socket.SOL_SOCKET, socket.SO_BROADCAST, 1)
    # Probes for unused addresses wait in this buffer for an answer to ARP.
    made.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 1 << 20)
    return made


def interfaces() -> list[tuple[str, str, socket.socket]]:
    """The name and the address of each, and a socket that only uses that interface."""
    found = []
    for _, interface in socket.if_nameindex()[1:]:
        bound = udp()
        try:
            bound.setsockopt(socket.SOL_SOCKET, socket.SO_BINDTODEVICE, interface.encode())
            reply = fcntl.ioctl(bound, SIOCGIFADDR, interface.encode().ljust(40, b"\0"))
        except OSError:
            # It has no address yet, or is gone.
            continue
        found.append((interface, socket.inet_ntoa(reply[20:24]), bound))
    own.update(address for _, address, _ in found)
    return found


def text(way: str, to: str) -> bytes:
    return f"probe {name} {time.time():.3f} {way} {to}".encode()


def broadcast(interface: str, address: str) -> None:
    """As a whole frame, because Docker's firewall rules in a task drop what a UDP socket sends on `ingress`."""
    data = text(address, BROADCAST)
    ends = socket.inet_aton(address) + socket.inet_aton(BROADCAST)
    start = struct.pack("!BxH4xBB", 0x45, 28 + len(data), 1, socket.IPPROTO_UDP)
    checksum = -int.from_bytes(start + ends, "big") % 0xFFFF
    udp_header = struct.pack("!HHH2x", SOURCE_PORT, PORT, 8 + len(data))
    try:
        raw.sendto(start + struct.pack("!H", checksum) + ends + udp_header + data, (interface, ETH_P_IP, 0, 0, b"\xff" * 6))
    except OSError:
        # The interface is down or gone.
        pass


def send(sender: socket.socket, way: str, to: str) -> None:
    try:
        sender.sendto(text(way, to), (to, PORT))
    except OSError:
        # The interface is down, or has no route.
        pass


def receive(receiver: socket.socket, noted: set[tuple[str, ...]]) -> str:
    lines = ""
    while True:
        try:
            probe = receiver.recv(200).decode()
        except BlockingIOError:
            return lines
        _, sender, _, way, to = probe.split()
        if (sender, way, to) not in noted:
            noted.add((sender, way, to))
            lines += f"{name} {time.time():.3f} {'own' if to in own else 'other'} {probe}\n"


direct, published = udp(), udp()
direct.bind(("", PORT))
published.bind(("", TARGET_PORT))
raw = socket.socket(socket.AF_PACKET, socket.SOCK_DGRAM | socket.SOCK_NONBLOCK)
targets = [address for subnet in subnets for address in addresses(subnet)]
busy = itertools.cycle(targets or [outside])
# One socket keeps its connections for good, and the other opens new ones each second.
steady = udp()
while True:
    fresh, bound, noted = udp(), interfaces(), set()
    os.write(log, f"{name} {time.time():.3f} runs\n".encode())
    for sender in [steady, fresh, steady, fresh]:
        for tick in range(SLICES):
            for to in [outside, *targets[tick::SLICES]]:
                send(sender, "route", to)
            to = next(busy)
            for flow in [steady] * BURST + [fresh] * BURST:
                send(flow, "route", to)
            for interface, address, through in bound:
                if tick % 2:
                    broadcast(interface, address)
                else:
                    send(through, address, outside)
            if lines := receive(direct, noted) + receive(published, noted):
                os.write(log, lines.encode())
            time.sleep(TICK)
