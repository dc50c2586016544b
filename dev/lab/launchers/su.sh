sudo su - alice -c "setsid --fork $command"
