eval "systemd-run --user $command"
