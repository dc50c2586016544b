external_url: https://localhost:2802
route: {receiver: default}
receivers:
  - {name: default, mode: notify, stdout: {}}
