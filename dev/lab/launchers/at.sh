at now <<<"$command"
