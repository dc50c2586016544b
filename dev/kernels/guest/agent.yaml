# Configuration of the agents in the virtual machine.
rules: {files: [/guest/rules.yaml]}
outputs: {stdout: {enabled: true, format: json}}
uplink: {aggregators: []}
