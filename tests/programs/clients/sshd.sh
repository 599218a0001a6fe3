# Generates a host key and a client key, gives the client key to the application's user, and starts
# an SSH server that accepts it.
ssh-keygen -q -t ed25519 -N '' -f host
ssh-keygen -q -t ed25519 -N '' -f id
chown 65534:65534 id
mkdir -p /run/sshd
exec "$(command -v sshd)" -D -e -f /dev/null -p "$port" -o ListenAddress=127.0.0.1 \
    -o HostKey="$PWD/host" -o AuthorizedKeysFile="$PWD/id.pub" \
    -o StrictModes=no -o PidFile=none -o PasswordAuthentication=no \
    -o PermitRootLogin=prohibit-password -o Subsystem='sftp internal-sftp'
