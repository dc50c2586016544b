# Matches in the lists of indicators that the operator provides: see docs/tasks/indicators.md. Without lists, these rules never
# match. They come first, because a list says more about an event than a general rule does.

- macro: expected_indicator
  condition: (never_true)

- rule: Listed program started
  desc: >
    A program or a script was started whose SHA-256 is in a list of indicators.
    False positives: a feed that contains a tool of the system. Remove the entry, or add it to expected_indicator.
    What to do: find out what the list says about this hash, isolate the host, and check how the file got there.
  condition: program_started and indicator.list exists and not expected_indicator
  output: Listed program started | list=%indicator.list sha256=%indicator.value script=%proc.script user=%user.name uid=%user.uid login=%user.loginname loginuid=%user.loginuid program=%proc.name command=%proc.cmdline pid=%proc.pid exe=%proc.exepath cwd=%proc.cwd tty=%proc.tty parent=%proc.pname gparent=%proc.aname[2]
  priority: CRITICAL
  tags: [host, container, process, mitre_execution, T1204.002]
  examples:
    fires:
      - {evt.type: execve, indicator.list: malware}
    quiet:
      - {evt.type: execve, proc.name: ls}

- rule: Connection to a listed address
  desc: >
    A process tried to connect to an address that is in a list of indicators, or whose name is in one.
    False positives: feeds that contain shared servers. Remove the entry, or add it to expected_indicator.
    What to do: find out what the list says about this address, and check the program and its parent.
  condition: >
    (evt.type = connect or address_changed) and fd.typechar in ('4', '6') and indicator.list exists
    and not expected_indicator
  output: Connection to a listed address | list=%indicator.list entry=%indicator.value connection=%fd.name server=%fd.sip domain=%fd.sip.name user=%user.name uid=%user.uid login=%user.loginname loginuid=%user.loginuid program=%proc.name command=%proc.cmdline pid=%proc.pid exe=%proc.exepath cwd=%proc.cwd tty=%proc.tty parent=%proc.pname gparent=%proc.aname[2]
  priority: ERROR
  tags: [host, container, network, mitre_command_and_control, T1071]
  examples:
    fires:
      - {evt.type: connect, fd.typechar: '4', indicator.list: botnets}
    quiet:
      - {evt.type: connect, fd.typechar: '4', fd.sip: 203.0.113.9}

- rule: Listed domain looked up
  desc: >
    A process asked for a name that is in a list of indicators, or below a domain that is in one. It makes no difference
    whether the name exists or is blocked.
    False positives: resolvers, mail servers and proxies, which ask on behalf of others. Add them to expected_indicator.
    What to do: find out what the list says about this domain, and check the program and its parent.
  condition: evt.type = dns_query and indicator.list exists and not expected_indicator
  output: Listed domain looked up | list=%indicator.list entry=%indicator.value name=%dns.name user=%user.name uid=%user.uid login=%user.loginname loginuid=%user.loginuid program=%proc.name command=%proc.cmdline pid=%proc.pid exe=%proc.exepath cwd=%proc.cwd tty=%proc.tty parent=%proc.pname gparent=%proc.aname[2]
  priority: ERROR
  tags: [host, container, network, mitre_command_and_control, T1071.004]
  examples:
    fires:
      - {evt.type: dns_query, dns.name: evil.example, indicator.list: botnets}
    quiet:
      - {evt.type: dns_query, dns.name: deb.debian.org}
