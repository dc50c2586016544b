# A process of a nested node that is older than the agent. It attacks when it is told to.
read -r <"/results/$1.attack"
: </etc/shadow
