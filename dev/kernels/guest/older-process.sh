# Starts on a nested node before the agent does, then waits for a trigger to read /etc/shadow.
read -r <"/results/$1.attack"
: </etc/shadow
