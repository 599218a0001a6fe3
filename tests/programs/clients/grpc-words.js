// A Node gRPC client with raw messages. `node grpc-words.js HOST:PORT` calls the methods of
// grpc-words.py.
const grpc = require(`${process.env.tools}/node_modules/@grpc/grpc-js`);
const same = (bytes) => bytes;
const client = new grpc.Client(process.argv[2], grpc.credentials.createInsecure());
const own = (metadata) => Object.entries(metadata.getMap())
  .filter(([name]) => name.startsWith('my-'))
  .map(([name, value]) => `${name}=${value}`);
const done = (resolve) => (error, answer) => {
  // Client and server both enforce the deadline, with different messages.
  const words = error && error.code !== 4 ? error.details : '';
  console.log(
    error ? `${error.code} ${words} ${own(error.metadata)}` : String(answer).slice(0, 100),
  );
  resolve();
};
const unary = (method, bytes, deadline = 20000) => new Promise((resolve) => {
  const metadata = new grpc.Metadata();
  metadata.set('my-a', 'b');
  const call = client.makeUnaryRequest(
    `/words/${method}`, same, same, bytes, metadata,
    { deadline: Date.now() + deadline }, done(resolve),
  );
  call.on('metadata', (first) => console.log(own(first)));
});
const stream = () => new Promise((resolve) => {
  const call = client.makeBidiStreamRequest('/words/echo', same, same);
  call.on('data', (bytes) => console.log(String(bytes)));
  call.on('status', (status) => { console.log(status.code); resolve(); });
  ['a', 'b', 'c'].forEach((text) => call.write(Buffer.from(text)));
  call.end();
});
(async () => {
  await unary('say', Buffer.from('yes'));
  await unary('fail', Buffer.alloc(0));
  await unary('none', Buffer.alloc(0));
  await unary('sleep', Buffer.alloc(0), 300);
  await stream();
  client.close();
})();
