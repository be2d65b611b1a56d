# Serves the files below /files at port 8000. The image's Python lacks the module http.
import socket

server = socket.create_server(("127.0.0.1", 8000))
while True:
    with server.accept()[0] as client:
        path = client.recv(4000).split()[1].decode()
        try:
            with open("/files" + path, "rb") as file:
                status, body = "200 OK", file.read()
        except OSError:
            status, body = "404 Not Found", b""
        client.sendall(f"HTTP/1.0 {status}\r\nContent-Length: {len(body)}\r\n\r\n".encode() + body)
