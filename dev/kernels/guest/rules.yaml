- rule: Marked open
  desc: The program marked-opens has tried to open one of its numbered paths.
  condition: evt.type = openat and fd.name startswith /marked/
  output: Marked open | file=%fd.name command=%proc.cmdline pid=%proc.pid container_id=%container.id
  priority: NOTICE
