# What processes ask for in DNS: see docs/tasks/dns.md. The rules look at queries, because an intruder needs no answer to
# send data, and a blocked name gets none.

- list: resolver_programs
  items: [/usr/sbin/dnsmasq, /usr/sbin/named, /usr/sbin/unbound, /usr/sbin/pdns_recursor, /usr/sbin/kresd, /usr/bin/dockerd,
          /coredns, /node-cache]

# Processes can ask these resolvers through a Unix socket. The query of the resolver is then the only trace of the lookup.
- list: local_resolver_programs
  items: [/usr/lib/systemd/systemd-resolved, /lib/systemd/systemd-resolved, /usr/sbin/nscd]

# A resolver repeats the query of another process, which has already been judged. Anybody can start one of these programs
# with a login, or as the child of a web server.
- macro: is_resolver
  condition: >
    ((proc.exepath in (resolver_programs) or (proc.exepath in (local_resolver_programs) and dns.is_repeated = true))
    and not origin.kind = login and not run_by_web_server)

- macro: expected_lookup
  condition: (never_true)

- macro: name_looked_up
  condition: (evt.type = dns_query and not is_resolver and not expected_lookup)

- list: mining_pool_domains
  items: [2miners.com, c3pool.com, c3pool.org, f2pool.com, hashvault.pro, herominers.com, kryptex.network, minergate.com,
          minexmr.com, monerohash.com, moneroocean.stream, nanopool.org, nicehash.com, supportxmr.com, unmineable.com,
          xmrpool.eu]

- rule: Mining pool looked up
  desc: >
    A process asked for the name of a pool for mining cryptocurrency. Miners often use port 443 to look like other traffic.
    False positives: a person who investigates a miner. Add a condition to expected_lookup.
    What to do: check the CPU usage of the process, which is high for miners.
  condition: name_looked_up and dns.domain in (mining_pool_domains)
  output: Mining pool looked up | name=%dns.name user=%user.name uid=%user.uid login=%user.loginname loginuid=%user.loginuid program=%proc.name command=%proc.cmdline pid=%proc.pid exe=%proc.exepath cwd=%proc.cwd tty=%proc.tty parent=%proc.pname gparent=%proc.aname[2]
  priority: WARNING
  tags: [host, container, network, mitre_impact, T1496]
  examples:
    fires:
      - {evt.type: dns_query, dns.name: pool.supportxmr.com, dns.domain: supportxmr.com, proc.exepath: /tmp/x}
      - {evt.type: dns_query, dns.domain: supportxmr.com, proc.exepath: /usr/sbin/nscd, origin.kind: service, dns.is_repeated: false}
    quiet:
      - {evt.type: dns_query, dns.name: pool.ntp.org, dns.domain: ntp.org}
      - {evt.type: dns_query, dns.domain: supportxmr.com, proc.exepath: /usr/lib/systemd/systemd-resolved, origin.kind: service, dns.is_repeated: true}

- list: callback_domains
  items: [burpcollaborator.net, ceye.io, dnslog.cn, interact.sh, oast.fun, oast.live, oast.me, oast.online, oast.pro,
          oast.site, oastify.com, requestrepo.com]

- rule: Callback domain of a scanner looked up
  desc: >
    A process asked for a name of a service that tells attackers whether an injection has worked. The process has
    handled their input as an address or as a command.
    False positives: penetration tests, and programs that fetch previews of links. Add them to expected_lookup.
    What to do: find the request that contains this name in the logs of the application, and close the hole.
  condition: name_looked_up and dns.domain in (callback_domains)
  output: Callback domain of a scanner looked up | domain=%dns.domain user=%user.name uid=%user.uid login=%user.loginname loginuid=%user.loginuid program=%proc.name command=%proc.cmdline pid=%proc.pid exe=%proc.exepath cwd=%proc.cwd tty=%proc.tty parent=%proc.pname gparent=%proc.aname[2]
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
          transfer.sh, trycloudflare.com, webhook.site]

- rule: Anonymous upload or tunnel service looked up
  desc: >
    A process asked for the name of a service that takes files or opens tunnels without an account. Attackers use these
    services to fetch tools and to take data out.
    False positives: developers who share a log or a preview. Add them to expected_lookup.
    What to do: check the command line for what was sent or fetched.
  condition: name_looked_up and dns.domain in (anonymous_service_domains)
  output: Anonymous upload or tunnel service looked up | name=%dns.name user=%user.name uid=%user.uid login=%user.loginname loginuid=%user.loginuid program=%proc.name command=%proc.cmdline pid=%proc.pid exe=%proc.exepath cwd=%proc.cwd tty=%proc.tty parent=%proc.pname gparent=%proc.aname[2]
  priority: NOTICE
  tags: [host, container, network, mitre_exfiltration, mitre_command_and_control, T1567, T1102]
  examples:
    fires:
      - {evt.type: dns_query, dns.name: transfer.sh, dns.domain: transfer.sh}
    quiet:
      - {evt.type: dns_query, dns.name: github.com, dns.domain: github.com}

# Domains below which ordinary names contain long identifiers.
- list: domains_with_identifiers
  items: [amazonaws.com, azure.com, azmk8s.io, cloudflarestorage.com, cloudfront.net, cluster.local, googleapis.com,
          googleusercontent.com, spamhaus.net, spamhaus.org, windows.net]

- macro: name_has_long_label
  condition: (dns.name rcontains '[a-z0-9+/=]{24}' and not dns.domain in (domains_with_identifiers))

- rule: Data in a DNS name
  desc: >
    A command asked for a name that looks like encoded data, or a program asked for a name with characters of Base64. The
    owner of the domain receives this data, even if the firewall permits nothing but DNS.
    False positives: services with long identifiers in their names. Add their domain to domains_with_identifiers.
    What to do: decode the first part of the name, and find out who owns the domain.
  condition: >
    name_looked_up and name_has_long_label
    and (proc.name in (dig, drill, kdig, host, nslookup, getent, ping, ping6, busybox) or is_shell or dns.name contains anyof ('=', '+'))
  output: Data in a DNS name | name=%dns.name type=%dns.type user=%user.name uid=%user.uid login=%user.loginname loginuid=%user.loginuid program=%proc.name command=%proc.cmdline pid=%proc.pid exe=%proc.exepath cwd=%proc.cwd tty=%proc.tty parent=%proc.pname gparent=%proc.aname[2]
  priority: NOTICE
  tags: [host, container, network, mitre_exfiltration, T1048.003]
  examples:
    fires:
      - {evt.type: dns_query, dns.name: 726f6f743a783a303a303a726f6f74.evil.example, dns.domain: evil.example, proc.name: nslookup}
    quiet:
      - {evt.type: dns_query, dns.name: 726f6f743a783a303a303a726f6f74.cdn.example, dns.domain: cdn.example, proc.name: java}
      - {evt.type: dns_query, dns.name: www.example.org, dns.domain: example.org, proc.name: dig}

- rule: Unexpected DNS server asked
  desc: >
    A program in a temporary directory, or a child of a web server, asked a server that is not a resolver of this host or
    container. Malware does so to avoid the filters and the logs of these resolvers.
    False positives: applications that check DNS records. Add them to expected_lookup, or their servers to the setting
    dns.resolvers.
    What to do: check the program, and what it has connected to afterwards.
  condition: >
    name_looked_up and dns.server.is_configured = false
    and (proc.exepath pmatch (scratch_directories) or is_helper_of_web_server)
  output: Unexpected DNS server asked | server=%dns.server domain=%dns.domain user=%user.name uid=%user.uid login=%user.loginname loginuid=%user.loginuid program=%proc.name command=%proc.cmdline pid=%proc.pid exe=%proc.exepath cwd=%proc.cwd tty=%proc.tty parent=%proc.pname gparent=%proc.aname[2]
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
    Within a minute, one process tree asked for 30 different names with long labels below one domain. This is how files
    and remote shells pass through DNS.
    False positives: scanners that look up hashes of files or mails in DNS. Add their domain to domains_with_identifiers.
    What to do: block the domain in your resolvers, and find the process.
  within: 1m
  by: [proc.tree, dns.domain]
  steps:
    - condition: name_looked_up and name_has_long_label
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
