# Alice starts tmux on db-1 from client A and logs out. Later, she sends it commands from client B.

login A alice@db-1 'tmux new-session -d -s work'
login B alice@db-1 '
  tmux send-keys -t work "unset HISTFILE; sudo head -c 0 /etc/shadow; tmux wait-for -S typed" Enter
  tmux wait-for typed
  tmux kill-server'
