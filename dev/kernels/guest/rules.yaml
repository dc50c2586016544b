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
