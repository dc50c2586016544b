- rule: Marked open
  desc: The marked-opens helper tried to open one of its numbered paths.
  condition: evt.type = openat and fd.name startswith /marked/
  output: Marked open | file=%fd.name command=%proc.cmdline pid=%proc.pid container_id=%container.id
  priority: NOTICE

- rule: Named connection
  desc: A program connected to an address that it resolved through DNS.
  condition: evt.type = connect and fd.sport = 80 and fd.sip.name = named.test
  output: Named connection | command=%proc.cmdline container_id=%container.id
  priority: NOTICE

- correlation: Upload
  desc: The repeat helper sent data.
  within: 1h
  by: [proc.key]
  steps:
    - {condition: evt.type = upload and proc.cmdline = "repeat tcp 2000", count: 1}
  output: Upload | command=%proc.cmdline container_id=%container.id
  priority: NOTICE

- rule: File renamed over an older one
  desc: The sensor noticed that a rename replaced a file.
  condition: evt.type in (rename, renameat, renameat2) and fs.change = rewritten and fs.path.written = /root/older
  output: File renamed over an older one | command=%proc.cmdline container_id=%container.id
  priority: NOTICE
