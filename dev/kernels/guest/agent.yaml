# Configuration of the agents in the virtual machine.
rules: {files: [/guest/rules.yaml]}
# An emulator is slow.
hashes: {alert_timeout: 10s}
outputs: {stdout: {enabled: true, format: json}}
uplink: {aggregators: []}
