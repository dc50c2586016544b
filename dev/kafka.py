"""Usage: kafka.py PORT PARTITIONS [ADVERTISED_PORT]

Runs librdkafka's mock cluster with one broker and a `falco` topic. The mock doesn't support TLS or
SASL, and keeps the last 5 MB of each partition in memory.
"""

import asyncio
import ctypes
import sys
from pathlib import Path

# Only imported to load librdkafka. The mock cluster API needs ctypes.
import confluent_kafka  # noqa: F401

port, partitions, *advertised = map(int, sys.argv[1:])
library = ctypes.CDLL(
    next(word for word in Path("/proc/self/maps").read_text().split() if "/librdkafka" in word)
)
library.rd_kafka_new.restype = library.rd_kafka_mock_cluster_new.restype = ctypes.c_void_p
library.rd_kafka_mock_cluster_bootstraps.restype = ctypes.c_char_p

# This call warns that `bootstrap.servers` is unset.
handle = ctypes.c_void_p(library.rd_kafka_new(0, None, None, 0))
cluster = ctypes.c_void_p(library.rd_kafka_mock_cluster_new(handle, 1))
broker = library.rd_kafka_mock_cluster_bootstraps(cluster).decode().split(":")
library.rd_kafka_mock_broker_set_host_port(
    cluster, 1, b"localhost", advertised[0] if advertised else port
)
assert library.rd_kafka_mock_topic_create(cluster, b"falco", partitions, 1) == 0


async def copy(reader, writer):
    try:
        while data := await reader.read(1 << 20):
            writer.write(data)
            await writer.drain()
    finally:
        writer.close()


async def relay(client_reader, client_writer):
    reader, writer = await asyncio.open_connection(*broker)
    await asyncio.gather(
        copy(client_reader, writer), copy(reader, client_writer), return_exceptions=True
    )


async def main():
    # The broker picks its own port. Relay from a fixed port so that the address survives a restart.
    await (await asyncio.start_server(relay, "127.0.0.1", port)).serve_forever()


asyncio.run(main())
