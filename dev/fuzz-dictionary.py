#!/usr/bin/env python3
"""Usage: fuzz-dictionary.py >DICTIONARY

Prints the short string literals in our code and in the libraries that parse untrusted data, since
those are the strings that the code may treat specially. A blank line separates the sources.
"""

import json
import re
import subprocess
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
DIRECTORIES = ["aggregator", "detection", "libs", "node-agent", "proto"]
LIBRARIES = ["granit-parser", "minijinja", "serde-saphyr", "serde_json"]

# Also matches comments and character literals, so that their quotes don't start a string.
LITERAL = re.compile(
    r"""//.*|'\\?"'|"((?:[^"\\]|\\[\s\S])*)"|\#\[cfg\(test\)\]\nmod \w+ \{[\s\S]*"""
)
TOKEN = re.compile(r"[^\s\\]{2,40}")


def tokens(directory):
    for path in directory.glob("**/src/**/*.rs"):
        if not re.search("test|generated|target/", str(path.relative_to(directory))):
            yield from filter(TOKEN.fullmatch, LITERAL.findall(path.read_text()))


metadata = subprocess.check_output(
    ["cargo", "metadata", "--locked", "--format-version=1"], cwd=ROOT
)
manifests = {
    package["name"]: package["manifest_path"] for package in json.loads(metadata)["packages"]
}
sources = [ROOT / name for name in DIRECTORIES] + [
    Path(manifests[name]).parent for name in LIBRARIES
]
print("\n\n".join("\n".join(sorted(set(tokens(source)))) for source in sources))
