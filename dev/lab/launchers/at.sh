# Open end: at job
at now <<<"$command"
