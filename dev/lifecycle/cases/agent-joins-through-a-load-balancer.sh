#!/usr/bin/env bash
# `tiercel-agent join` keeps the address that it was given, and fails on a name conflict.
source "$(dirname "$0")/../hosts.sh"

create_cluster 1
add_webhook 1 http://10.0.0.254/chat chat
stop 1
on 1 tiercel-certs renew /etc/tiercel/certs/member.pem --dir /etc/tiercel/certs --dns lb.test
start 1
expect on 1 tiercelctl cluster wait

python3 - 2>/dev/null <<'PYTHON' &
import asyncio

async def copy(reader, writer):
    try:
        while data := await reader.read(65536):
            writer.write(data)
    finally:
        writer.close()

async def forward(reader, writer):
    upstream = await asyncio.open_connection("10.0.0.1", writer.get_extra_info("sockname")[1])
    await asyncio.gather(copy(reader, upstream[1]), copy(upstream[0], writer))

async def main():
    servers = [await asyncio.start_server(forward, "10.0.0.254", port) for port in (5050, 2802)]
    await servers[0].serve_forever()

asyncio.run(main())
PYTHON
expect bash -c '</dev/tcp/10.0.0.254/2802'

step 'a host that can reach only the load balancer delivers alerts'
create_host 2
on 2 sh -ec 'echo 10.0.0.254 lb.test >>/etc/hosts; ip rule add to 10.0.0.1 blackhole'
join_command=$(grep 'tiercel-agent join' init.txt)
join_agent 2 "${join_command/10.0.0.1:/lb.test:}"
on 2 grep -F 'aggregators: ["lb.test:5050"]' /etc/tiercel/agent.yaml
raise_alert 2 first-alert
expect has_received chat first-alert

step 'the agent returns to the load balancer after the member restarts'
stop 1
start 1
raise_alert 2 second-alert
expect prints second-alert on 1 tiercelctl alerts list --output json

step 'join says that it does not move an agent with a handwritten configuration'
on 2 sed -i 1d /etc/tiercel/agent.yaml
prints 'was not moved to 10.0.0.1:5050' on 2 sh -c "$join_command"

step 'a second host with the same name cannot join'
expect has_agent 2 connected
create_host 3
on 3 hostname host-2
refute join_agent 3 "$join_command --timeout 10s"
grep 'host-2 is already connected' join-3.out
grep 'rejected enrollment' 1.log
step passed
