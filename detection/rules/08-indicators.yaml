# Matches against your threat indicator lists (see docs/tasks/indicators.md). Without any lists, these rules never fire.
# They come first because an indicator match is more informative than a generic rule.

- macro: expected_indicator
  condition: (never_true)

# A scheduled job updates a feed, as described in docs/tasks/indicators.md. Links and other renames aren't covered,
# because they could affect the agent's other files or disable a list.
- macro: feed_written_by_job
  condition: >
    (is_root_job and fs.path.written startswith /etc/tiercel/indicators.d/
     and (file_opened_for_writing or fs.path.removed startswith /etc/tiercel/indicators.d/.))

- rule: Program matching a threat indicator started
  desc: >
    A program or script was started, and its SHA-256 hash is on a threat indicator list.
    False positives: feeds that include a legitimate system tool. Remove the hash from the list, or exclude it with the
    expected_indicator macro.
    What to do: find out why the hash is listed, isolate the host, and work out how the file got there.
  condition: program_started and indicator.list exists and not expected_indicator
  output: Program matching a threat indicator started | list=%indicator.list sha256=%indicator.value script=%proc.script user=%user.name uid=%user.uid login=%user.loginname loginuid=%user.loginuid program=%proc.name command=%proc.cmdline pid=%proc.pid exe=%proc.exepath cwd=%proc.cwd tty=%proc.tty parent=%proc.pname gparent=%proc.aname[2]
  priority: CRITICAL
  tags: [host, container, process, mitre_execution, T1204.002]
  examples:
    fires:
      - {evt.type: execve, indicator.list: malware}
    quiet:
      - {evt.type: execve, proc.name: ls}

- rule: Connection to a threat indicator address
  desc: >
    A process tried to connect to an IP address or domain that is on a threat indicator list.
    False positives: feeds that include shared servers. Remove the address from the list, or exclude it with the
    expected_indicator macro.
    What to do: find out why the address is listed, and investigate the process and its parent.
  condition: >
    (evt.type = connect or address_changed) and fd.typechar in ('4', '6') and indicator.list exists
    and not expected_indicator
  output: Connection to a threat indicator address | list=%indicator.list entry=%indicator.value connection=%fd.name server=%fd.sip domain=%fd.sip.name user=%user.name uid=%user.uid login=%user.loginname loginuid=%user.loginuid program=%proc.name command=%proc.cmdline pid=%proc.pid exe=%proc.exepath cwd=%proc.cwd tty=%proc.tty parent=%proc.pname gparent=%proc.aname[2]
  priority: ERROR
  tags: [host, container, network, mitre_command_and_control, T1071]
  examples:
    fires:
      - {evt.type: connect, fd.typechar: '4', indicator.list: botnets}
    quiet:
      - {evt.type: connect, fd.typechar: '4', fd.sip: 203.0.113.9}

- rule: Threat indicator domain queried
  desc: >
    A process queried a domain that is on a threat indicator list, or a subdomain of a listed domain. The rule fires
    even if the name doesn't exist or is blocked.
    False positives: resolvers, mail servers and proxies, which look up names for their clients. Exclude them with the
    expected_indicator macro.
    What to do: find out why the domain is listed, and investigate the process and its parent.
  condition: evt.type = dns_query and indicator.list exists and not expected_indicator
  output: Threat indicator domain queried | list=%indicator.list entry=%indicator.value name=%dns.name user=%user.name uid=%user.uid login=%user.loginname loginuid=%user.loginuid program=%proc.name command=%proc.cmdline pid=%proc.pid exe=%proc.exepath cwd=%proc.cwd tty=%proc.tty parent=%proc.pname gparent=%proc.aname[2]
  priority: ERROR
  tags: [host, container, network, mitre_command_and_control, T1071.004]
  examples:
    fires:
      - {evt.type: dns_query, dns.name: evil.example, indicator.list: botnets}
    quiet:
      - {evt.type: dns_query, dns.name: deb.debian.org}
