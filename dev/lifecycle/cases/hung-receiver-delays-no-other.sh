#!/usr/bin/env bash
# A receiver and an archive that accept connections but never respond don't delay the chat.
source "$(dirname "$0")/../hosts.sh"

readonly alert_count=64

chat_has_every_alert() { (($(has_received chat number- | grep -o 'number-[0-9]*' | sort -u | wc -l) == alert_count)); }
is_connected() { ss --tcp --no-header state established 'sport = 81' | grep .; }

python3 -c 'import signal, socket; listener = socket.create_server(("10.0.0.254", 81)); signal.pause()' &
create_cluster 1
open_http_input
add_webhook 1 http://10.0.0.254:81/ hung --no-test
add_webhook 1 http://10.0.0.254:81/ hung-archive --no-test --archive
add_webhook 1 http://10.0.0.254/chat chat

for ((number = 0; number < alert_count; number++)); do post_alert 1 "number-$number"; done
expect is_connected
wait_until 5 chat_has_every_alert
