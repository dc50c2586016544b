# Downloaded code. These rules come early, so that more general rules about new programs don't hide them.

# Installers and build tools also fetch a program and run it. Unless a download tool was involved, a file must therefore
# come from a public address and look like a dropper's: a shell script, or a file in a temporary directory.
- macro: download_executed
  condition: >
    (proc.download.channel exists
     and (proc.download.name in (download_tools, relay_tools, non_network_programs, shells, openssl)
          or proc.download.channel = pipe
          or (proc.download.is_public = true
              and (is_shell or basename(proc.exepath) in (shells) or proc.download.path pmatch (temp_directories))))
     and not run_by_trusted_automation and not is_build)

# A pipeline is complete when its last process starts, connects, or opens the pipe as its script.
- macro: program_or_pipeline_started
  condition: (program_started or evt.type = connect or (file_opened_for_reading and fd.name startswith /dev/fd/))

- rule: Downloaded code run by a network service
  desc: >
    A service that accepts connections, or one of its descendants, ran code from the network. This is how attackers
    install malware after a command injection.
    False positives: build servers and web terminals. Declare them as builds.
    What to do: find the request in the service's log, and get the URL from the download command.
  condition: program_or_pipeline_started and download_executed and in_network_service
  output: Downloaded code run by a network service | server=%proc.server.program via=%proc.download.channel file=%proc.download.path download=%proc.download.cmdline user=%user.name uid=%user.uid login=%user.loginname loginuid=%user.loginuid program=%proc.name command=%proc.cmdline pid=%proc.pid exe=%proc.exepath cwd=%proc.cwd tty=%proc.tty parent=%proc.pname gparent=%proc.aname[2]
  priority: CRITICAL
  tags: [host, container, process, mitre_initial_access, mitre_execution, mitre_command_and_control, T1190, T1105]
  examples:
    fires:
      - {evt.type: execve, proc.name: sh, proc.download.channel: pipe, proc.server.role: script_step}
    quiet:
      - {evt.type: execve, proc.name: sh, proc.download.channel: pipe}

- rule: Downloaded file executed
  desc: >
    A binary, or a script in a temporary directory, was executed within ten minutes of being downloaded, possibly after
    it was renamed or copied. This is how most malware gets onto a host.
    False positives: users downloading and running installers.
    What to do: get the URL from the download command, and save a copy of the file.
  condition: >
    program_started and download_executed
    and (proc.download.path = val(proc.exepath) or proc.download.path pmatch (temp_directories))
  output: Downloaded file executed | file=%proc.download.path download=%proc.download.cmdline user=%user.name uid=%user.uid login=%user.loginname loginuid=%user.loginuid program=%proc.name command=%proc.cmdline pid=%proc.pid exe=%proc.exepath cwd=%proc.cwd tty=%proc.tty parent=%proc.pname gparent=%proc.aname[2]
  priority: ERROR
  tags: [host, container, process, mitre_execution, mitre_command_and_control, T1105, T1204.002]
  examples:
    fires:
      - {evt.type: execve, proc.download.channel: file, proc.download.name: curl, proc.download.path: /srv/x, proc.exepath: /srv/x}
      - {evt.type: execve, proc.download.channel: file, proc.download.name: java, proc.download.is_public: true, proc.download.path: /tmp/x}
    quiet:
      - {evt.type: execve, proc.download.channel: file, proc.download.name: node, proc.download.is_public: true, proc.download.path: /srv/x, proc.exepath: /srv/x}

- rule: Downloaded script executed
  desc: >
    A shell or interpreter ran code from the network, which reached it through a file, a pipeline or command
    substitution. Malware is often installed this way, but so is some legitimate software.
    False positives: users following installation instructions.
    What to do: download the script in an isolated environment and inspect it.
  condition: program_or_pipeline_started and download_executed
  output: Downloaded script executed | via=%proc.download.channel file=%proc.download.path download=%proc.download.cmdline user=%user.name uid=%user.uid login=%user.loginname loginuid=%user.loginuid parent=%proc.pname gparent=%proc.aname[2]
  priority: WARNING
  tags: [host, container, process, mitre_execution, mitre_command_and_control, T1105, T1059.004, T1059.006]
  examples:
    fires:
      - {evt.type: connect, proc.download.channel: pipe, proc.download.name: python}
      - {evt.type: execve, proc.name: sh, proc.download.channel: substitution, proc.download.name: curl}
    quiet:
      - {evt.type: execve, proc.name: sh, proc.download.channel: substitution, proc.download.name: psql, proc.download.is_public: false}
