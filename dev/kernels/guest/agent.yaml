# Agent configuration for the test VM.
rules: {files: [/guest/rules.yaml]}
# Allow for slow emulation.
hashes: {alert_timeout: 10s}
outputs: {stdout: {enabled: true, format: json}}
uplink: {aggregators: []}
