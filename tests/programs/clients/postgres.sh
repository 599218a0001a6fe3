# A database that requires a password.
bin=$(dirname "$(ls /usr/lib/postgresql/*/bin/initdb | tail -n 1)")
echo not-for-the-mesh >password
"$bin/initdb" --pgdata db --username app --auth scram-sha-256 --pwfile password \
    --no-sync --no-locale --encoding UTF8
echo 'host all all all scram-sha-256' >db/pg_hba.conf
exec "$bin/postgres" -D db -p "$port" \
    -c listen_addresses=127.0.0.1 -c unix_socket_directories= -c fsync=off
