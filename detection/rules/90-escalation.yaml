# Correlations that add up one origin's alerts. They select alerts by priority and ATT&CK tag, so they also cover custom
# rules and Falco's rules. Each step needs a different rule and a different event.
#
# Routine administration spans as many tactics as an attack does, so every first step requires an alert that isn't
# routine administration. Otherwise, an administrator whose work is silenced would still page. An agent restart is the
# exception: it can follow any warning, and is silenced along with routine administration.

# Code or commands came from outside: a service was taken over, a download was run, or an install script misbehaved.
# Below Error, tool transfer (T1105) includes ordinary package installs.
- macro: alert_shows_foothold
  condition: >
    (alert.tags intersects (mitre_initial_access, mitre_command_and_control)
     or (alert.priority = Error and alert.tags intersects (T1105)))

- macro: alert_shows_persistence
  condition: (alert.tags intersects (mitre_persistence))

- macro: alert_shows_theft_or_spread
  condition: >
    (alert.tags intersects (mitre_credential_access, mitre_collection, mitre_exfiltration, mitre_lateral_movement)
     and not alert_shows_persistence)

# Scheduled jobs, SSH keys, web shells, PAM and sudo. Binaries, service units and shell startup files aren't listed,
# because downloaded installers routinely add them.
- macro: alert_shows_backdoor
  condition: (alert.tags intersects (T1053.003, T1098.004, T1505.003, T1556.003, T1548.003) and not alert_shows_foothold)

# Destroyed data, cleared logs or history, and disabled security tools.
- macro: alert_shows_damage
  condition: (alert.tags intersects (mitre_impact, T1070.002, T1070.003, T1562.001))

# Falco's incubating and sandbox rules need tuning, and match routine work until they get it.
- macro: alert_is_evidence
  condition: (not alert.priority in (Informational, Debug) and not alert.tags intersects (maturity_incubating, maturity_sandbox))

- macro: alert_is_weak_signal
  condition: >
    (alert.priority = Notice and alert_is_evidence
     and (alert_shows_foothold or alert_shows_persistence or alert_shows_theft_or_spread or alert_shows_damage
          or alert.tags intersects (mitre_discovery, mitre_privilege_escalation, mitre_defense_evasion)))

- correlation: Multi-stage attack
  desc: >
    One login, job, service or container raised an error for running code from outside, and also installed a backdoor,
    took secrets, moved to another host or did damage.
    False positives: an administrator who runs a downloaded program and edits a crontab within the same hour.
    What to do: unless you can explain where the code came from and what it did, kill the processes, remove what they
    installed, and rotate the secrets that they read.
  within: 1h
  by: [origin.key]
  ordered: false
  steps:
    - condition: alert_is_evidence and alert.priority = Error and alert_shows_foothold
    - condition: alert_is_evidence and (alert_shows_backdoor or alert_shows_theft_or_spread or alert_shows_damage)
  output: "Multi-stage attack: %step1.alert.rule + %step2.alert.rule"
  priority: CRITICAL
  tags: [host, container, escalation]
  examples:
    fires:
      - - {origin.key: a, alert.rule: Download, alert.priority: Error, alert.tags: [T1105]}
        - {origin.key: a, alert.rule: Cron, alert.priority: Notice, alert.tags: [mitre_persistence, T1053.003]}
    quiet:
      - - {origin.key: a, alert.rule: Download, alert.priority: Error, alert.tags: [T1105]}
        - {origin.key: b, alert.rule: Cron, alert.priority: Notice, alert.tags: [mitre_persistence, T1053.003]}
      - - {origin.key: a, alert.rule: Download, alert.priority: Error, alert.tags: [T1105]}
        - {origin.key: a, alert.rule: Unit, alert.priority: Warning, alert.tags: [mitre_persistence, T1543.002]}

- correlation: Foothold with theft and persistence
  desc: >
    One login, job, service or container raised a warning for running code from outside, took secrets or moved to
    another host, and set up persistence. Together, these are the stages of an intrusion.
    False positives: an administrator who runs a downloaded installer and reads a secret within the same hour.
    What to do: unless you can explain all three steps, kill the processes, remove what they installed, and rotate the
    secrets that they could read.
  within: 1h
  by: [origin.key]
  ordered: false
  steps:
    - condition: alert_is_evidence and alert.priority = Warning and alert_shows_foothold
    - condition: alert_is_evidence and alert_shows_theft_or_spread
    - condition: alert_is_evidence and alert_shows_persistence
  output: "Foothold with theft and persistence: %step1.alert.rule + %step2.alert.rule + %step3.alert.rule"
  priority: CRITICAL
  tags: [host, container, escalation]
  examples:
    fires:
      - - {origin.key: a, alert.rule: Keys, alert.priority: Warning, alert.tags: [mitre_credential_access]}
        - {origin.key: a, alert.rule: Script, alert.priority: Warning, alert.tags: [mitre_initial_access]}
        - {origin.key: a, alert.rule: Profile, alert.priority: Notice, alert.tags: [mitre_persistence]}
    quiet:
      - - {origin.key: a, alert.rule: Keys, alert.priority: Warning, alert.tags: [mitre_credential_access]}
        - {origin.key: a, alert.rule: Sudo, alert.priority: Warning, alert.tags: [mitre_persistence, mitre_privilege_escalation]}
        - {origin.key: a, alert.rule: Cron, alert.priority: Warning, alert.tags: [mitre_persistence, mitre_execution]}

- correlation: Service takeover
  desc: >
    A service that accepts connections ran a command that may have been injected, and also raised a warning for
    something other than looking around. Unlike an administrator, a service rarely has a reason to do both.
    False positives: control panels, web terminals, and build servers that you haven't declared.
    What to do: find the requests in the service's log, kill the commands that they started, and fix or block the way in.
  within: 1h
  by: [origin.key]
  ordered: false
  steps:
    - condition: alert_is_evidence and alert_shows_foothold and is_service_command
    - condition: alert_is_evidence and alert.priority in (Warning, Error) and not alert.tags intersects (mitre_discovery) and is_service_command
  output: "Service takeover: %step1.alert.rule + %step2.alert.rule"
  priority: CRITICAL
  tags: [host, container, escalation]
  examples:
    fires:
      - - {repeat: 2, origin.key: a, alert.rule: Rule $n, alert.priority: Warning, alert.tags: [mitre_initial_access], proc.server.role: command}
    quiet:
      - - {repeat: 2, origin.key: a, alert.rule: Rule $n, alert.priority: Warning, alert.tags: [mitre_initial_access, mitre_discovery], proc.server.role: command}
      - - {repeat: 2, origin.key: a, alert.rule: Rule $n, alert.priority: Warning, alert.tags: [mitre_initial_access]}
      - - {repeat: 2, origin.key: a, alert.rule: Rule $n, alert.priority: Warning, alert.tags: [mitre_persistence], proc.server.role: command}

- correlation: Multiple suspicious actions
  desc: >
    One login, job, service or container raised notices from three different rules. Each is common on its own, but they
    rarely occur together.
    False positives: troubleshooting with debuggers and network tools.
    What to do: ask the owner of the login, job, service or container what it was doing.
  within: 15m
  by: [origin.key]
  ordered: false
  steps:
    - condition: alert_is_weak_signal and not alert_shows_persistence
    - condition: alert_is_weak_signal
    - condition: alert_is_weak_signal
  output: "Multiple suspicious actions: %step1.alert.rule + %step2.alert.rule + %step3.alert.rule"
  priority: WARNING
  tags: [host, container, escalation]
  examples:
    fires:
      - - {repeat: 3, origin.key: a, alert.rule: Rule $n, alert.priority: Notice, alert.tags: [mitre_discovery]}
    quiet:
      - - {repeat: 3, origin.key: a, alert.rule: Rule, alert.priority: Notice, alert.tags: [mitre_discovery]}
      - - {repeat: 3, origin.key: a, alert.rule: Rule $n, alert.priority: Notice, alert.tags: [mitre_persistence]}
      - - {repeat: 3, origin.key: a, alert.rule: Rule $n, alert.priority: Notice, alert.tags: [mitre_discovery, maturity_sandbox]}

- correlation: Data uploaded after an alert
  desc: >
    A login, job, service or container raised a warning or worse, and then sent a sizable amount of data to a public
    address or a proxy.
    False positives: backups that you haven't declared, and services that routinely send data to the internet.
    What to do: find out who owns the address. The incident's timeline shows how much was sent.
  within: 1h
  by: [origin.key]
  steps:
    - condition: alert_is_evidence and alert.priority != Notice and not alert.tags intersects (upload)
    - condition: sizable_upload and not is_service_command and not is_declared_automation and not is_backup_or_audit
  output: Data uploaded after an alert | alert=%step1.alert.rule server=%fd.sip port=%fd.sport domain=%fd.sip.name bytes=%evt.rawarg.total tree_bytes=%evt.rawarg.tree_total user=%user.name uid=%user.uid login=%user.loginname loginuid=%user.loginuid program=%proc.name command=%proc.cmdline pid=%proc.pid exe=%proc.exepath cwd=%proc.cwd tty=%proc.tty parent=%proc.pname gparent=%proc.aname[2]
  priority: WARNING
  tags: [host, container, network, upload, mitre_exfiltration, T1041, T1048]
  examples:
    fires:
      - - {origin.key: a, alert.rule: Keys, alert.priority: Warning}
        - {origin.key: a, evt.type: upload, fd.snet: 203.0.113.9, evt.rawarg.total: 2000000}
    quiet:
      - - {origin.key: a, alert.rule: Cron, alert.priority: Notice}
        - {origin.key: a, evt.type: upload, fd.snet: 203.0.113.9, evt.rawarg.total: 2000000}
      - - {origin.key: a, alert.rule: Backup, alert.priority: Warning, alert.tags: [upload]}
        - {origin.key: a, evt.type: upload, fd.snet: 203.0.113.9, evt.rawarg.total: 2000000}

# A restart is the expected next step after a change to the agent's configuration, which has an alert of its own.
- macro: alert_makes_restart_suspicious
  condition: >
    (alert_is_evidence and alert.priority != Notice and not alert.rule startswith "Agent restarted"
     and not fs.path.written pmatch (/etc/tiercel, /etc/systemd/system/tiercel-agent.service.d)
     and not fs.path.removed pmatch (/etc/tiercel, /etc/systemd/system/tiercel-agent.service.d))

# The service manager restarts the agent after a signal. Other signals kill it before it can alert, and another rule
# always reports `systemctl stop`.
- macro: agent_restart_requested
  condition: >
    ((program_started and proc.real_name in (systemctl, service, rc-service, systemd-run, busctl, dbus-send, gdbus)
      and proc.args regex '(.*[ .])?([a-z-]*restart|([A-Za-z]*Restart|Stop|Kill)Unit)( .*)?'
      and proc.args regex '.*(tiercel-agent|tierc[a-z-]*[*?]).*')
     or (signal_sent_on_host and evt.arg.pid = tiercel-agent and evt.arg.sig in (SIGTERM, SIGINT)
         and proc.pid != 1 and not is_container_runtime))

- correlation: Agent restarted after an alert
  desc: >
    A login, job, service or container raised a warning or worse, and then asked for the agent to be restarted. A restart
    ends all pauses and isolations, and nothing is recorded until the agent is back.
    False positives: an administrator who restarts or upgrades the agent within an hour of work that raised an alert.
    What to do: check what is running now, and repeat any pause or isolation.
  within: 1h
  by: [origin.key]
  steps:
    - condition: alert_makes_restart_suspicious
    - condition: agent_restart_requested
  output: Agent restarted after an alert | alert=%step1.alert.rule user=%user.name uid=%user.uid login=%user.loginname loginuid=%user.loginuid program=%proc.name command=%proc.cmdline pid=%proc.pid exe=%proc.exepath cwd=%proc.cwd tty=%proc.tty parent=%proc.pname gparent=%proc.aname[2]
  priority: WARNING
  tags: [host, process, mitre_defense_evasion, T1562.001]
  examples:
    fires:
      - - {origin.key: a, alert.rule: Keys, alert.priority: Warning}
        - {origin.key: a, evt.type: execve, proc.name: systemctl, proc.args: try-restart tiercel-agent.service}
      - - {origin.key: a, alert.rule: Keys, alert.priority: Warning}
        - {origin.key: a, evt.type: kill, evt.arg.pid: tiercel-agent, evt.arg.sig: SIGTERM, proc.pid: 900}
    quiet:
      - - {origin.key: a, alert.rule: Keys, alert.priority: Warning}
        - {origin.key: b, evt.type: execve, proc.name: systemctl, proc.args: restart tiercel-agent}
        - {origin.key: a, evt.type: execve, proc.name: systemctl, proc.args: restart tiercel-aggregator}
        - {origin.key: a, evt.type: execve, proc.name: systemctl, proc.args: reload tiercel-agent}
      - - {origin.key: a, alert.rule: Edit, alert.priority: Error, fs.path.written: /etc/tiercel/agent.yaml}
        - {origin.key: a, evt.type: execve, proc.name: systemctl, proc.args: restart tiercel-agent}

# These sessions are origins of their own, and any of the user's logins can send them commands.
- correlation: Agent restarted from another session after an alert
  desc: >
    A user's SSH login raised a warning or worse, and then the same user asked for the agent to be restarted from tmux,
    screen, an at job or another local session. A restart ends all pauses and isolations.
    False positives: administrators who share an account, or who work both inside and outside tmux.
    What to do: open the incident for the login from the address in this alert, and check what is running now.
  within: 1h
  by: [origin.user]
  steps:
    - condition: alert_makes_restart_suspicious and origin.kind = login and not origin.name exists
    - condition: agent_restart_requested and origin.kind = login and origin.name exists
  output: Agent restarted from another session after an alert | alert=%step1.alert.rule address=%step1.origin.address user=%user.name uid=%user.uid login=%user.loginname loginuid=%user.loginuid program=%proc.name command=%proc.cmdline pid=%proc.pid exe=%proc.exepath cwd=%proc.cwd tty=%proc.tty parent=%proc.pname gparent=%proc.aname[2]
  priority: WARNING
  tags: [host, process, mitre_defense_evasion, T1562.001]
  examples:
    fires:
      - - {origin.kind: login, origin.user: a, alert.rule: Keys, alert.priority: Warning}
        - {origin.kind: login, origin.user: a, origin.name: tmux, evt.type: execve, proc.name: service, proc.args: tiercel-agent restart}
    quiet:
      - - {origin.kind: login, origin.user: a, alert.rule: Keys, alert.priority: Warning}
        - {origin.kind: login, origin.user: b, origin.name: tmux, evt.type: execve, proc.name: service, proc.args: tiercel-agent restart}
        - {origin.kind: login, origin.user: a, evt.type: execve, proc.name: service, proc.args: tiercel-agent restart}
