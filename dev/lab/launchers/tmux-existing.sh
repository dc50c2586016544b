# Open end: tmux
tmux new-window -d "$command"
