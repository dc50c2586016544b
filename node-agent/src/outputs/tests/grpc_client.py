"""Usage: grpc_client.py PROTO_DIR CERT_DIR PORT

Reads alerts the way a Falco gRPC client would.
"""

import queue
import sys
from pathlib import Path

import grpc

protos, certificates, port = sys.argv[1:]
sys.path.append(protos)
outputs, outputs_grpc = grpc.protos_and_services("falco/outputs.proto")
version, version_grpc = grpc.protos_and_services("falco/version.proto")
schema = grpc.protos("falco/schema.proto")

ca, key, certificate = (
    Path(certificates, name).read_bytes() for name in ("ca.crt", "client.key", "client.crt")
)
address = f"localhost:{port}"

with grpc.secure_channel(address, grpc.ssl_channel_credentials(ca)) as channel:
    try:
        version_grpc.serviceStub(channel).version(version.request(), timeout=10)
    except grpc.RpcError as error:
        print("without certificate:", error.code().name, flush=True)

with grpc.secure_channel(address, grpc.ssl_channel_credentials(ca, key, certificate)) as channel:
    print(
        "version:",
        version_grpc.serviceStub(channel).version(version.request(), timeout=10).version,
        flush=True,
    )
    client = outputs_grpc.serviceStub(channel)
    print(
        "get:",
        ", ".join(alert.output for alert in client.get(outputs.request(), timeout=10)),
        flush=True,
    )
    requests = queue.Queue()
    alerts = client.sub(iter(requests.get, None), timeout=60)
    print("subscribed", flush=True)
    alert = next(alerts)
    priority = schema.priority.Name(alert.priority)
    print(
        f"sub: {alert.output}, {alert.rule}, {priority}, {alert.source}, {alert.hostname}, "
        f"{alert.time.seconds} s"
    )
    requests.put(None)
    assert not list(alerts), "the server should close the stream when the client does"
