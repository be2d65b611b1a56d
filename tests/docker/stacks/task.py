# The program of every container, and of the client outside. It answers at ports 80 to 82, HTTP and UDP, with its TASK
# and the port; by HTTP also at the ports that the examples name.
# At the socket PROBES/TASK it takes questions, one a line, and returns a line of findings for each:
#   name NAME                        its IPv4 addresses
#   address ADDRESS                  its name
#   tcp|udp ADDRESS PORT COUNT       who answers there; it asks until COUNT different ones have
# With AWAIT, it ends when that name answers. With RESOLVERS, it is a DNS server at these addresses.
# With CALL, it calls each of its words HOST:PORT=EXPECTED all the time, and appends a line for each call to the file CALLS.
# With ONLY_CALL, it does nothing else.
import os, signal, socket, threading, time

TASK = os.environ.get("TASK") or socket.gethostname()
TIMEOUT = 2
# So that answers take several full packets.
PADDING = b"x" * 4000
if "CALL" not in os.environ:
    os.environ["RES_OPTIONS"] = f"timeout:{TIMEOUT} attempts:1"


def start(function, *arguments):
    thread = threading.Thread(target=function, args=arguments, daemon=True)
    thread.start()
    return thread


def read(stream):
    return b"".join(iter(lambda: stream.recv(65536), b""))


def accept(listener, serve):
    def serve_and_close(stream):
        with stream:
            serve(stream)

    while True:
        start(serve_and_close, listener.accept()[0])


def answer_request(stream):
    stream.recv(1000)
    answer = f"{TASK} {stream.getsockname()[1]}".encode()
    stream.sendall(b"HTTP/1.0 200 OK\r\nPadding: " + PADDING + b"\r\n\r\n" + answer)


def answer_packets(address, port, answer):
    packets = socket.socket(type=socket.SOCK_DGRAM)
    packets.bind((address, port))
    while True:
        packet, client = packets.recvfrom(1000)
        packets.sendto(answer(packet, address, port), client)


# It knows one name, whose address is the server's own.
def resolve(query, address, _port):
    question = query[12 : query.index(0, 12) + 5]
    if question != b"\7outside\7example\0\0\1\0\1":
        return query[:2] + b"\x81\x83\0\1\0\0\0\0\0\0" + question
    record = b"\xc0\x0c\0\1\0\1\0\0\0\0\0\4" + socket.inet_aton(address)
    return query[:2] + b"\x81\x80\0\1\0\1\0\0\0\0" + question + record


def request(protocol, address, port, timeout=TIMEOUT, explain=lambda _error: ""):
    with socket.socket(type=socket.SOCK_STREAM if protocol == "tcp" else socket.SOCK_DGRAM) as client:
        client.settimeout(timeout)
        try:
            client.connect((address, port))
            client.send(b"GET / HTTP/1.0\r\n\r\n")
            answer = read(client) if protocol == "tcp" else client.recv(1000)
        except OSError as error:
            return explain(error)
        return answer.split(b"\n")[-1].decode()


def find(kind, subject, port=0, count=0):
    try:
        if kind == "name":
            return [found[4][0] for found in socket.getaddrinfo(subject.encode(), 0, socket.AF_INET, socket.SOCK_STREAM)]
        if kind == "address":
            return [socket.getnameinfo((subject, 0), socket.NI_NAMEREQD)[0]]
    except OSError:
        return []
    answers = []
    while len(answers) < 3 or len(set(answers)) < int(count) and len(answers) < 50:
        answer = request(kind, subject, int(port))
        if not answer:
            return answers and answers + ["lost"]
        answers.append(answer)
    return answers


def probe(stream):
    questions = read(stream).decode().splitlines()
    findings = {}

    def ask(question):
        findings[question] = ",".join(set(find(*question.split())))

    for thread in [start(ask, question) for question in set(questions)]:
        thread.join()
    stream.sendall("".join(findings[question] + "\n" for question in questions).encode())


def call(target, expected):
    host, port = target.split(":")
    with open(os.environ["CALLS"], "a", buffering=1) as calls:
        while True:
            began = time.thread_time()
            address = (find("name", host) or ["nowhere"])[0]
            answer = "gaierror"
            if address != "nowhere":
                answer = request("tcp", address, int(port), 10, lambda error: f"{type(error).__name__}@{address}")
            calls.write(f"{time.time():.2f} {TASK} {target} {expected} {answer}\n")
            # An emulated processor must have time left for Docker.
            time.sleep(max(0.05, 40 * (time.thread_time() - began)))


# The first process of a container only ends for signals that it handles.
signal.signal(signal.SIGTERM, lambda *_: os._exit(0))
for word in os.environ.get("CALL", "").split():
    start(call, *word.split("="))
if "ONLY_CALL" in os.environ:
    threading.Event().wait()
for port in (80, 81, 82):
    start(accept, socket.create_server(("", port), backlog=512), answer_request)
    start(answer_packets, "", port, lambda _packet, _address, port: f"{TASK} {port}".encode())
for port in (443, 587, 5432):
    start(accept, socket.create_server(("", port)), answer_request)
for address in os.environ.get("RESOLVERS", "").split():
    start(answer_packets, address, 53, resolve)
if "PROBES" in os.environ:
    probes = socket.socket(socket.AF_UNIX)
    probes.bind(f"{os.environ['PROBES']}/{TASK}")
    probes.listen()
    start(accept, probes, probe)
if "AWAIT" in os.environ:
    while not request("tcp", os.environ["AWAIT"], 80):
        time.sleep(0.5)
else:
    threading.Event().wait()
