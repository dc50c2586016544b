# These rules use fields from every class, so that fuzzing evaluates and formats every part of an event.
- rule: File
  desc: file descriptors and paths
  condition: evt.type in (open, openat, openat2, rename, renameat2, unlinkat) and (fd.name startswith /etc or fs.path.name glob "/tmp/*")
  output: file (fd=%fd.name raw=%fd.nameraw path=%fs.path.name source=%fs.path.source target=%fs.path.target type=%fd.types args=%evt.args)
  priority: INFO

- rule: Program
  desc: threads and their lineage
  condition: evt.type in (execve, execveat, clone, clone3, fork, vfork, procexit) or proc.aname contains sh
  output: program (line=%proc.cmdline parent=%proc.pcmdline group=%proc.pgid.name session=%proc.sname cwd=%proc.cwd env=%proc.env flags=%evt.arg.flags)
  priority: NOTICE

- rule: Network
  desc: addresses and roles
  condition: fd.typechar in (4, 6) and (fd.snet = 10.0.0.0/8 or fd.l4proto != udp or fd.sport < 1024)
  output: network (name=%fd.name client=%fd.cip:%fd.cport server=%fd.sip:%fd.sport local=%fd.lip remote=%fd.rip role=%fd.is_server)
  priority: WARNING

- rule: Result
  desc: return values and raw arguments for all other events
  condition: evt.rawres < 0 or evt.count > 0
  output: any (info=%evt.info res=%evt.res latency=%evt.deltatime user=%user.name group=%group.name container=%container.info buffer=%evt.buffer)
  priority: DEBUG
