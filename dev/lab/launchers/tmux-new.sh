tmux -L "$RANDOM$$" new-session -d "$command"
