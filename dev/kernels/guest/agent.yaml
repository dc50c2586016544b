# Configuration of the agents in the virtual machine.
rules: {builtin: true, files: [/guest/rules.yaml]}
outputs: {stdout: {enabled: true, format: json}}
uplink: {aggregators: []}
