// Node's HTTP/2 server without TLS.
const http2 = require('http2');
const server = http2.createServer((request, response) => {
  let length = 0;
  request.on('data', (part) => { length += part.length; });
  request.on('end', () => {
    const fields = Object.entries(request.headers).map(([name, value]) => `${name}: ${value}`);
    if (request.url.startsWith('/early')) {
      response.writeEarlyHints({ link: '</style.css>; rel=preload' });
    }
    response.writeHead(200, { 'x-made-by': 'Node', 'set-cookie': ['a=1', 'b=2'] });
    response.end([...fields, `${length} bytes`, ''].join('\n'));
  });
});
server.listen(process.env.port, '127.0.0.1');
