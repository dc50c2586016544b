tmux new-window -d "$command"
