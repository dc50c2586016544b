eval "screen -d -m $command"
