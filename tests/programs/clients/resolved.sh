# Starts systemd-resolved with the capabilities of its unit, without changing the host's /run.
mkdir -p /run/systemd
mount -t tmpfs none /run/systemd
mkdir /run/systemd/resolve
chown 65534:65534 /run/systemd/resolve
if [ -n "${settings:-}" ]; then
    mkdir /run/systemd/resolved.conf.d
    printf '[Resolve]\n%s\n' "$settings" >/run/systemd/resolved.conf.d/mesh.conf
fi
rights=-all,+setpcap,+net_bind_service,+net_raw
program=/lib/systemd/systemd-resolved
[ -x $program ] || program=$tools/resolved$program
LD_LIBRARY_PATH=$tools/resolved/usr/lib/x86_64-linux-gnu/systemd exec \
    setpriv --reuid=65534 --regid=65534 --clear-groups \
    --inh-caps=$rights --ambient-caps=$rights -- "$program"
