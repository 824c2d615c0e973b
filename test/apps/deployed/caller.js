/* node caller.js HOST:PORT/PATH PER_SECOND KIND...
 *
 * Starts calls of each kind (GET, POST, WebSocket, gRPC) at a fixed rate, whether or not earlier ones have ended.
 * At the end of its input it waits for them, and prints the number of each result as JSON. */
'use strict';
const http = require('http');

const [target, rate, ...kinds] = process.argv.slice(2);
const agent = new http.Agent({ keepAlive: true });
const grpc = kinds.includes('gRPC') && require('@grpc/grpc-js');
const channel = grpc && new grpc.Client(target.split('/')[0], grpc.credentials.createInsecure());
const same = (bytes) => bytes;

function request(options, body, done) {
  http.request(`http://${target}`, options, (response) =>
    response.resume().on('error', done).on('end', () => done(response.statusCode === 200 ? null : response.statusCode)))
    .on('error', done).end(body);
}

const calls = {
  GET: (done) => request({ agent }, undefined, done),
  POST: (done) => request({ agent: false, method: 'POST' }, 'x'.repeat(2000), done),
  gRPC: (done) => channel.makeUnaryRequest('/t.T/Unary', same, same, Buffer.from('x'), done),
  WebSocket: (done) => {
    const ws = new (require('ws'))(`ws://${target}`);
    ws.on('open', () => ws.send('x')).on('error', done).on('close', () => done('closed'));
    ws.on('message', () => { done(null); ws.close(); });
  },
};

const results = {}, started = [];
const timer = setInterval(() => {
  for (const kind of kinds) {
    started.push(new Promise(calls[kind]).then((error) => {
      const name = error ? `${kind} ${error}` : 'ok';
      if (Object.keys(results).length === 0) console.log('calling');
      results[name] = (results[name] ?? 0) + 1;
    }));
  }
}, 1000 / rate);

process.stdin.resume().on('end', async () => {
  clearInterval(timer);
  await Promise.all(started);
  console.log(JSON.stringify(results));
  process.exit(0);
});
