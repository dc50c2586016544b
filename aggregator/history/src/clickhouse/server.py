"""Usage: server.py PORT

A test server that emulates ClickHouse's HTTP interface on top of chDB, an in-process ClickHouse.
"""

import sys
from http.server import BaseHTTPRequestHandler, HTTPServer
from urllib.parse import parse_qsl, urlsplit

from chdb.session import Session

session = Session()
session.query("SET max_threads = 1")


class Handler(BaseHTTPRequestHandler):
    def do_POST(self):
        options = dict(parse_qsl(urlsplit(self.path).query, keep_blank_values=True))
        body = self.rfile.read(int(self.headers["content-length"])).decode()
        query = f"{options.pop('query')}\n{body}" if "query" in options else body
        parameters = {
            name[6:]: options.pop(name) for name in list(options) if name.startswith("param_")
        }
        try:
            for name, value in options.items():
                session.query(f"SET {name} = '{value}'")
            status, result = 200, session.query(query, params=parameters).bytes()
        except Exception as error:
            status, result = 500, str(error).encode()
        self.send_response(status)
        self.send_header("content-length", str(len(result)))
        self.end_headers()
        self.wfile.write(result)

    def log_message(self, *_):
        pass


HTTPServer(("127.0.0.1", int(sys.argv[1])), Handler).serve_forever()
