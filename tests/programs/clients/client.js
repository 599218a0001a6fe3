// Node's clients: node client.js http|fetch|http2|agent URL
const [, , kind, url] = process.argv;
const show = (status, fields, body) => {
  console.log(status);
  Object.entries(fields).forEach(([name, value]) => console.log(`${name}: ${value}`));
  console.log(body.length > 2000 ? `${body.length} characters` : body);
};
const get = (options) => new Promise((resolve, reject) => {
  const request = require('http').request(url, options, (response) => {
    let body = '';
    response.on('data', (part) => { body += part; });
    response.on('end', () => {
      show(response.statusCode, response.headers, body + JSON.stringify(response.trailers));
      resolve();
    });
  });
  request.on('information', (info) => console.log(`information ${info.statusCode}`));
  request.on('error', reject);
  request.end(options.method === 'POST' ? 'said'.repeat(10000) : undefined);
});
const kinds = {
  http: () => get({}),
  post: () => get({
    method: 'POST',
    headers: { 'Content-Type': 'text/plain', Expect: '100-continue' },
  }),
  agent: async () => {
    const agent = new (require('http').Agent)({ keepAlive: true, maxSockets: 1 });
    for (let left = 20; left > 0; left -= 1) await get({ agent });
    agent.destroy();
  },
  fetch: async () => {
    const response = await fetch(url, { method: 'POST', body: 'said', headers: { 'x-a': 'b' } });
    show(response.status, Object.fromEntries(response.headers), await response.text());
  },
  http2: () => new Promise((resolve, reject) => {
    const session = require('http2').connect(url);
    session.on('error', reject);
    const request = session.request({ ':path': new URL(url).pathname, cookie: ['a=1', 'b=2'] });
    let body = '';
    let fields;
    request.on('headers', (early) => console.log(`information ${early[':status']}`));
    request.on('response', (all) => { fields = all; });
    request.on('data', (part) => { body += part; });
    request.on('end', () => { show(fields[':status'], fields, body); session.close(); resolve(); });
    request.end();
  }),
};
kinds[kind]().catch((error) => { console.error(error.code ?? error.message); process.exit(1); });
