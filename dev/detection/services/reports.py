"""Summarizes a document. Deliberately vulnerable to command injection: see takeovers.py."""

import os
import subprocess
from pathlib import Path
from wsgiref.simple_server import make_server


def application(request, start_response):
    name = request["wsgi.input"].read(int(request["CONTENT_LENGTH"])).decode()
    header = subprocess.check_output(["hostname"])
    summary = subprocess.getoutput(f"date && file {name}")
    start_response("200 OK", [])
    return [header, summary.encode()]


os.environ.update(line.split("=") for line in Path(".env").read_text().split())
make_server("", int(os.environ["PORT"]), application).serve_forever()
