# Creates a key and a self-signed certificate for the TLS servers.
openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes \
    -keyout key.pem -out cert.pem -days 30 -subj /CN=tls.test 2>/dev/null
