# Suspicious DNS activity (see docs/tasks/dns.md). These rules match queries, because an attacker doesn't need a
# response to exfiltrate data, and a blocked name doesn't get one.

- list: resolver_programs
  items: [/usr/sbin/dnsmasq, /usr/sbin/named, /usr/sbin/unbound, /usr/sbin/pdns_recursor, /usr/sbin/kresd, /usr/bin/dockerd,
          /coredns, /node-cache]

# Processes can reach these resolvers over a Unix socket, in which case the resolver's own query is the only trace of
# the lookup.
- list: local_resolver_programs
  items: [/usr/lib/systemd/systemd-resolved, /lib/systemd/systemd-resolved, /usr/sbin/nscd]

# A resolver forwards another process's query, which the rules have already evaluated. Resolvers started from a login
# session or by a network service aren't trusted, because anyone could have started them.
- macro: is_resolver
  condition: >
    ((proc.exepath in (resolver_programs) or (proc.exepath in (local_resolver_programs) and dns.is_repeated = true))
    and proc.is_installed = true and not origin.kind = login and not proc.server.role = command)

- macro: expected_lookup
  condition: (never_true)

- macro: domain_queried
  condition: (evt.type = dns_query and not is_resolver and not expected_lookup)

- list: mining_pool_domains
  items: [2miners.com, c3pool.com, c3pool.org, f2pool.com, hashvault.pro, herominers.com, kryptex.network, minergate.com,
          minexmr.com, monerohash.com, moneroocean.stream, nanopool.org, nicehash.com, supportxmr.com, unmineable.com,
          xmrpool.eu]

- rule: Mining pool domain queried
  desc: >
    A process queried the domain of a cryptocurrency mining pool. Miners often use port 443 to blend in with other
    traffic.
    False positives: analysts investigating a miner. Exclude their queries with the expected_lookup macro.
    What to do: check the process for high CPU usage, which is typical of miners.
  condition: domain_queried and dns.domain in (mining_pool_domains)
  output: Mining pool domain queried | name=%dns.name user=%user.name uid=%user.uid login=%user.loginname loginuid=%user.loginuid program=%proc.name command=%proc.cmdline pid=%proc.pid exe=%proc.exepath cwd=%proc.cwd tty=%proc.tty parent=%proc.pname gparent=%proc.aname[2]
  priority: WARNING
  tags: [host, container, network, mitre_impact, T1496]
  examples:
    fires:
      - {evt.type: dns_query, dns.name: pool.supportxmr.com, dns.domain: supportxmr.com, proc.exepath: /tmp/x}
      - {evt.type: dns_query, dns.domain: supportxmr.com, proc.exepath: /usr/sbin/nscd, origin.kind: service, dns.is_repeated: false}
    quiet:
      - {evt.type: dns_query, dns.name: pool.ntp.org, dns.domain: ntp.org}
      - {evt.type: dns_query, dns.domain: supportxmr.com, proc.exepath: /usr/lib/systemd/systemd-resolved, origin.kind: service, dns.is_repeated: true, proc.is_installed: true}

- list: callback_domains
  items: [burpcollaborator.net, ceye.io, dnslog.cn, interact.sh, oast.fun, oast.live, oast.me, oast.online, oast.pro,
          oast.site, oastify.com, requestrepo.com]

- rule: Scanner callback domain queried
  desc: >
    A process queried an out-of-band callback domain, which attackers use to confirm that an injection worked. The query
    suggests that the process treated an attacker's input as an address or command.
    False positives: penetration tests and link preview fetchers. Exclude them with the expected_lookup macro.
    What to do: search the application's logs for the request that contains this domain, and fix the vulnerability.
  condition: domain_queried and dns.domain in (callback_domains)
  output: Scanner callback domain queried | domain=%dns.domain user=%user.name uid=%user.uid login=%user.loginname loginuid=%user.loginuid program=%proc.name command=%proc.cmdline pid=%proc.pid exe=%proc.exepath cwd=%proc.cwd tty=%proc.tty parent=%proc.pname gparent=%proc.aname[2]
  priority: WARNING
  tags: [host, container, network, mitre_initial_access, T1190]
  examples:
    fires:
      - {evt.type: dns_query, dns.name: c59e3crp82ke7bcnedq0.oast.fun, dns.domain: oast.fun}
    quiet:
      - {evt.type: dns_query, dns.name: toast.example, dns.domain: toast.example}

- list: anonymous_service_domains
  items: [0x0.st, bashupload.com, catbox.moe, file.io, gofile.io, gsocket.io, localhost.run, ngrok-agent.com,
          ngrok-free.app, ngrok.io, paste.ee, pastebin.com, pinggy.io, serveo.net, temp.sh, termbin.com, tmate.io,
          telegram.org, transfer.sh, trycloudflare.com, webhook.site]

- rule: Anonymous upload or tunnel domain queried
  desc: >
    A process queried the domain of a file-sharing or tunneling service that doesn't require an account. Attackers use
    these services to download tools and exfiltrate data.
    False positives: developers sharing a log or preview. Exclude their queries with the expected_lookup macro.
    What to do: check the command line to see what was uploaded or downloaded.
  condition: domain_queried and dns.domain in (anonymous_service_domains)
  output: Anonymous upload or tunnel domain queried | name=%dns.name user=%user.name uid=%user.uid login=%user.loginname loginuid=%user.loginuid program=%proc.name command=%proc.cmdline pid=%proc.pid exe=%proc.exepath cwd=%proc.cwd tty=%proc.tty parent=%proc.pname gparent=%proc.aname[2]
  priority: NOTICE
  tags: [host, container, network, mitre_exfiltration, mitre_command_and_control, T1567, T1102]
  examples:
    fires:
      - {evt.type: dns_query, dns.name: transfer.sh, dns.domain: transfer.sh}
    quiet:
      - {evt.type: dns_query, dns.name: github.com, dns.domain: github.com}

# Domains whose legitimate hostnames contain long identifiers.
- list: long_label_domains
  items: [amazonaws.com, azure.com, azmk8s.io, cloudflarestorage.com, cloudfront.net, cluster.local, googleapis.com,
          googleusercontent.com, spamhaus.net, spamhaus.org, windows.net]

- macro: name_has_long_label
  condition: (dns.name rcontains '[a-z0-9+/=]{24}' and not dns.domain in (long_label_domains))

- rule: Encoded data in a DNS query
  desc: >
    A shell or lookup tool queried a name that looks like encoded data, or another program queried a long name
    containing the Base64 characters + or =. The domain's owner receives the data even if the firewall allows only DNS.
    False positives: services with long identifiers in their hostnames. Add their domains to long_label_domains.
    What to do: decode the leading labels of the name, and find out who owns the domain.
  condition: >
    domain_queried and name_has_long_label and dns.name rcontains '[0-9+/=][a-z0-9+/=]{8}'
    and (proc.real_name in (dig, drill, kdig, host, nslookup, getent, ping, ping6, busybox) or is_shell or dns.name contains anyof ('=', '+'))
  output: Encoded data in a DNS query | name=%dns.name type=%dns.type user=%user.name uid=%user.uid login=%user.loginname loginuid=%user.loginuid program=%proc.name command=%proc.cmdline pid=%proc.pid exe=%proc.exepath cwd=%proc.cwd tty=%proc.tty parent=%proc.pname gparent=%proc.aname[2]
  priority: WARNING
  tags: [host, container, network, mitre_exfiltration, T1048.003]
  examples:
    fires:
      - {evt.type: dns_query, dns.name: 726f6f743a783a303a303a726f6f74.evil.example, dns.domain: evil.example, proc.name: nslookup}
    quiet:
      - {evt.type: dns_query, dns.name: internationalbusinessmachines.example.com, dns.domain: example.com, proc.name: dig}
      - {evt.type: dns_query, dns.name: 726f6f743a783a303a303a726f6f74.cdn.example, dns.domain: cdn.example, proc.name: java}
      - {evt.type: dns_query, dns.name: www.example.org, dns.domain: example.org, proc.name: dig}

- rule: Unexpected DNS server queried
  desc: >
    A program in a temporary directory, or inline code run by a network service, queried a DNS server that isn't a
    configured resolver for this host or container. Malware does this to bypass DNS filtering and logging.
    False positives: applications that check DNS records. Exclude them with the expected_lookup macro, or add their
    servers to the dns.resolvers setting.
    What to do: investigate the program and the connections that it made afterward.
  condition: >
    domain_queried and dns.server.is_configured = false
    and (proc.exepath pmatch (temp_directories) or (is_service_command and runs_inline_code))
  output: Unexpected DNS server queried | server=%dns.server domain=%dns.domain user=%user.name uid=%user.uid login=%user.loginname loginuid=%user.loginuid program=%proc.name command=%proc.cmdline pid=%proc.pid exe=%proc.exepath cwd=%proc.cwd tty=%proc.tty parent=%proc.pname gparent=%proc.aname[2]
  priority: NOTICE
  tags: [host, container, network, mitre_command_and_control, T1071.004]
  examples:
    fires:
      - {evt.type: dns_query, dns.server.is_configured: false, proc.exepath: /tmp/x}
    quiet:
      - {evt.type: dns_query, dns.server.is_configured: true, proc.exepath: /tmp/x}
      - {evt.type: dns_query, dns.server.is_configured: false, proc.exepath: /usr/bin/dig}

- correlation: DNS tunnel
  desc: >
    Within a minute, one process tree queried 30 distinct names with long labels under the same domain. This is how
    files and remote shells are tunneled over DNS.
    False positives: scanners that look up file or email hashes over DNS. Add their domains to long_label_domains.
    What to do: block the domain on your resolvers, and track down the process.
  within: 1m
  by: [proc.tree, dns.domain]
  steps:
    - condition: domain_queried and name_has_long_label
      count: 30
      distinct: [dns.name]
  output: DNS tunnel | domain=%dns.domain names=%correlation.count user=%user.name uid=%user.uid login=%user.loginname loginuid=%user.loginuid program=%proc.name exe=%proc.exepath pid=%proc.pid parent=%proc.pname gparent=%proc.aname[2]
  priority: WARNING
  tags: [host, container, network, mitre_exfiltration, mitre_command_and_control, T1048.003, T1071.004]
  examples:
    fires:
      - - {repeat: 30, evt.type: dns_query, proc.tree: a, dns.domain: evil.example, dns.name: 726f6f743a783a303a303a726f6f74$n.evil.example}
    quiet:
      - - {repeat: 30, evt.type: dns_query, proc.tree: a, dns.domain: example.org, dns.name: host-$n.example.org}
      - - {repeat: 30, evt.type: dns_query, proc.tree: a, dns.domain: cdn.example, dns.name: 726f6f743a783a303a303a726f6f74.cdn.example}
