eval "sudo docker run --detach --network=host --volume=/var/tmp:/var/tmp busybox $command"
