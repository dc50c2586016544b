external_url: https://localhost:2802
# Accepts alerts from Falco on the Compose network, which local users can also reach. Remove this if you don't run Falco.
http_input: {allow_unauthenticated: true}
route: {receiver: default}
receivers:
  - {name: default, mode: notify, stdout: {}}
