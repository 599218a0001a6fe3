mariadb-install-db --no-defaults --auth-root-authentication-method=normal --skip-test-db \
    --datadir="$PWD/db" --skip-name-resolve
exec mariadbd --no-defaults --datadir="$PWD/db" --socket="$PWD/socket" --pid-file="$PWD/pid" \
    --bind-address=127.0.0.1 --port="$port" \
    --skip-name-resolve --skip-grant-tables --skip-networking=0
