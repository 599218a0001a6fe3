# Starts nginx with the listen directive from the file "listen".
. "$files/tls.sh"
ln -s "$www" www
mkdir -p up/upload
cp "$files/nginx.conf" .
exec nginx -p . -c nginx.conf
