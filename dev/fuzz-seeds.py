#!/usr/bin/env python3
"""Usage: fuzz-seeds.py CORPUS CAPTURE...

Splits capture files into small fuzzer seeds. Each seed contains the file header, the first few
small metadata blocks and a window of consecutive events.
"""

import gzip
import pathlib
import struct
import sys

WINDOWS_PER_CAPTURE = 24
WINDOW_BYTES_MAX = 6_000
METADATA_BLOCK_BYTES_MAX = 1_500
EVENT_BLOCK_TYPES = {0x204, 0x208, 0x216, 0x217, 0x221, 0x222}


def blocks(data):
    """Yields the type and bytes of each complete block."""
    offset = 0
    while offset + 8 <= len(data):
        kind, length = struct.unpack_from("<II", data, offset)
        if length < 12 or offset + length > len(data):
            return
        yield kind, data[offset : offset + length]
        offset += length


def seeds(data):
    metadata, events = [], []
    for kind, block in blocks(data):
        if kind in EVENT_BLOCK_TYPES:
            events.append(block)
        elif len(block) <= METADATA_BLOCK_BYTES_MAX:
            metadata.append(block)
    for first in range(0, len(events), max(1, len(events) // WINDOWS_PER_CAPTURE)):
        window, size = [], 0
        for event in events[first:]:
            size += len(event)
            if size > WINDOW_BYTES_MAX:
                break
            window.append(event)
        yield b"".join([*metadata[:8], *window])


def main():
    corpus = pathlib.Path(sys.argv[1])
    for name in sys.argv[2:]:
        data = pathlib.Path(name).read_bytes()
        if data[:2] == b"\x1f\x8b":
            data = gzip.decompress(data)
        stem = "-".join(pathlib.Path(name).parts[-2:])
        for number, seed in enumerate(seeds(data)):
            (corpus / f"seed-{stem}-{number}").write_bytes(seed)


main()
