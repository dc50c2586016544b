"""A fake internet (DNS, HTTP and HTTPS) for test hosts.

    internet.py DIRECTORY DOWNLOADS

Every name resolves to the same address. The web server serves a file from DOWNLOADS if the URL
contains that directory's name, as in /atomics/FILE. It also serves files that were uploaded with
PUT. Other URLs return a harmless script, or 404 on the package mirror. Successful requests are
logged to DIRECTORY/requests so tests can check the host's outbound traffic.

The web server listens on all addresses, so this script must run in its own network namespace.
"""

import socket
import ssl
import struct
import sys
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from urllib.parse import unquote

DIRECTORY = Path(sys.argv[1])
DOWNLOADS = Path(sys.argv[2])

ADDRESS = "203.0.113.80"
PACKAGE_MIRROR = "packages.example.org"
RESOLVERS = ["10.77.0.1", "8.8.8.8"]
SCRIPT = b"#!/bin/sh\ntouch /tmp/payload-ran\n"
TYPE_A = 1
HEADER_BYTES = 12

uploads = {}


def record_request(request):
    with open(DIRECTORY / "requests", "a") as requests:
        print(request, file=requests)


class Handler(BaseHTTPRequestHandler):
    def log_message(self, *_):
        """Disables the default logging in favor of `record_request`."""

    def do_GET(self):
        _, is_download, path = unquote(self.path).partition(f"/{DOWNLOADS.name}/")
        if is_download and ".." not in path and (DOWNLOADS / path).is_file():
            self.respond((DOWNLOADS / path).read_bytes())
        elif self.path in uploads:
            self.respond(uploads[self.path])
        elif self.headers["Host"] == PACKAGE_MIRROR:
            # apt probes for optional index files, so a missing file must return 404.
            self.send_error(404)
        else:
            self.respond(SCRIPT)

    def do_POST(self):
        self.rfile.read(int(self.headers.get("Content-Length", 0)))
        self.respond(b"")

    def do_PUT(self):
        path = self.path.partition("?")[0]
        uploads[path] = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        self.respond(b"")

    def respond(self, body):
        record_request(f"{self.command} {self.headers['Host']}{self.path}")
        self.send_response(200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


def serve_http(port):
    server = ThreadingHTTPServer(("", port), Handler)
    if port == 443:
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(DIRECTORY / "internet.pem", DIRECTORY / "internet.key")
        server.socket = context.wrap_socket(server.socket, server_side=True)
    server.serve_forever()


def serve_dns(address):
    server = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
    server.bind((address, 53))
    while True:
        query, client = server.recvfrom(4096)
        server.sendto(dns_response(query), client)


def dns_response(query):
    """Returns the response to a single-question DNS query."""
    labels, end = [], HEADER_BYTES
    while length := query[end]:
        labels.append(query[end + 1 : end + 1 + length].decode(errors="replace"))
        end += 1 + length
    record_request(f"DNS {'.'.join(labels)}")

    # The name is followed by a zero byte, QTYPE and QCLASS.
    question = query[HEADER_BYTES : end + 5]
    is_a_query = struct.unpack("!H", question[-4:-2])[0] == TYPE_A
    header = query[:2] + struct.pack("!5H", 0x8180, 1, int(is_a_query), 0, 0)
    record = struct.pack("!3HIH", 0xC000 | HEADER_BYTES, TYPE_A, 1, 60, 4) + socket.inet_aton(
        ADDRESS
    )
    return header + question + (record if is_a_query else b"")


# Keep the web server from resolving its own hostname at startup.
socket.getfqdn = lambda _: "internet"

for resolver in RESOLVERS:
    threading.Thread(target=serve_dns, args=[resolver]).start()
threading.Thread(target=serve_http, args=[443]).start()
serve_http(80)
