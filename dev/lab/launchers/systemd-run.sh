eval "sudo systemd-run $command"
