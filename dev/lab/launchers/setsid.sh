eval "setsid --fork $command"
