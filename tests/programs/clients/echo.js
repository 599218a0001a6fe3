// Node's HTTP/1.1 server. Echoes the request as received. /slow sends the response in parts, and
// /trailer ends it with a trailer.
const http = require('http');
const crypto = require('crypto');
const server = http.createServer((request, response) => {
  const hash = crypto.createHash('sha256');
  let length = 0;
  request.on('data', (part) => { length += part.length; hash.update(part); });
  request.on('end', () => {
    const { rawHeaders: raw } = request;
    const fields = raw.filter((_, at) => at % 2 === 0)
      .map((name, at) => `${name}: ${raw[2 * at + 1]}`);
    const lines = [`${request.method} ${request.url} HTTP/${request.httpVersion}`, ...fields];
    lines.push(
      `${length} bytes ${hash.digest('hex')}`,
      `trailers ${JSON.stringify(request.trailers)}`,
      '',
    );
    const text = lines.join('\n');
    if (request.url.startsWith('/early')) {
      response.writeEarlyHints({ link: '</style.css>; rel=preload' });
    }
    response.setHeader('X-Made-By', 'Node');
    response.setHeader('Set-Cookie', ['a=1', 'b=2']);
    if (request.url.startsWith('/trailer')) response.setHeader('Trailer', 'X-Sum');
    if (!request.url.startsWith('/slow')) response.setHeader('Content-Type', 'text/plain');
    response.statusCode = Number(
      new URL(request.url, 'http://a').searchParams.get('status') ?? 200,
    );
    if (request.url.startsWith('/slow')) {
      let left = 5;
      const timer = setInterval(() => {
        response.write(`part ${left}\n`);
        left -= 1;
        if (left === 0) { clearInterval(timer); response.end(); }
      }, 20);
      return;
    }
    response.write(text);
    if (request.url.startsWith('/trailer')) response.addTrailers({ 'X-Sum': '42' });
    response.end();
  });
});
server.listen(process.env.port, '127.0.0.1');
