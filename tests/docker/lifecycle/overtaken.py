# Sends datagrams to port 80 of a virtual IP, each with its second fragment first, and waits for the answers.
import socket, struct, sys

to = socket.gethostbyname(sys.argv[1])
own = socket.gethostbyname(socket.gethostname())
answers = socket.socket(type=socket.SOCK_DGRAM)
answers.bind((own, 0))
answers.settimeout(10)
link = socket.socket(socket.AF_PACKET, socket.SOCK_DGRAM)

link.bind(("eth0", 0x0806))
link.settimeout(10)
mac = link.getsockname()[4]
request = struct.pack("!HHBBH6s4s6s4s", 1, 0x0800, 6, 4, 1, mac, socket.inet_aton(own), b"", socket.inet_aton(to))
link.sendto(request, ("eth0", 0x0806, 0, 0, b"\xff" * 6))
receiver = link.recv(100)[8:14]


def send(number, flags_and_offset, payload):
    addresses = socket.inet_aton(own) + socket.inet_aton(to)
    start = struct.pack("!BBHHHBB", 0x45, 0, 20 + len(payload), number, flags_and_offset, 64, 17)
    checksum = -sum(struct.unpack("!9H", start + addresses)) % 0xFFFF
    link.sendto(start + struct.pack("!H", checksum) + addresses + payload, ("eth0", 0x0800, 0, 0, receiver))


for number in range(1, 7):
    datagram = struct.pack("!4H", answers.getsockname()[1], 80, 1600, 0) + b"x" * 1592
    send(number, 800 // 8, datagram[800:])
    send(number, 0x2000, datagram[:800])
    answers.recv(100)
