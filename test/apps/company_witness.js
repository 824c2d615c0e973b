/* Steady calls of the company. The program knows nothing of the mesh.
 *
 *     node company_witness.js PROBES      a JSON list of Probe, see test/harness/company/probes.py
 *
 * It prints a line of JSON for each result that is not plainly the expected one, and its counts at SIGTERM. */
'use strict';
const crypto = require('crypto');
const dns = require('dns');
const fs = require('fs');
const http = require('http');
const http2 = require('http2');
const https = require('https');
const net = require('net');
const { setTimeout: sleep } = require('timers/promises');

net.setDefaultAutoSelectFamily?.(false); // with it, Node 20 can forget a half-close
const CALL_TIMEOUT_MS = 20000;
const FORBIDDEN_TIMEOUT_MS = 5000; // the guard may drop such a call
const ECHO_TIMEOUT_MS = 60000;

const now = () => Date.now() / 1000;
const print = (event) => fs.writeSync(1, `${JSON.stringify(event)}\n`);
const ignore = () => {};
const grpcMessage = (text) => Buffer.concat([Buffer.from([0, 0, 0, 0, text.length]), Buffer.from(text)]);
const appIn = (text) => /<(\w+)>/.exec(text)?.[1];
const tlsOptions = (p) => ({ servername: p.site, rejectUnauthorized: false });
const headersOf = (p, id) => ({ 'x-id': id, 'x-work-ms': p.work_ms });
const grpcHead = (id) => ({
  ':method': 'POST', ':path': '/shop.Orders/Echo', 'content-type': 'application/grpc', te: 'trailers', 'x-id': id,
});

// No fault excuses this.
class WrongAnswer extends Error {}

function request(p, headers, options) {
  return (p.site ? https : http).request({
    host: p.host, port: p.port, path: p.path, headers: { ...headers, ...(p.site && { host: p.site }) },
    ...tlsOptions(p), ...options,
  });
}

function openStream(p, head) {
  if (!p.session || p.session.closed || p.session.destroyed)
    p.session = http2.connect(`${p.site ? 'https' : 'http'}://${p.host}:${p.port}`, tlsOptions(p)).on('error', ignore);
  return p.session.request({ ':authority': p.site || `${p.host}:${p.port}`, ...head });
}

// ---- single calls: each throws if it fails ----

function checkAnswer(p, id, body, status, text) {
  if (status !== 200 || !text.includes(p.contains)) throw new Error(`${status} ${text.slice(0, 160)}`);
  if (p.contains) return;
  const answer = JSON.parse(text);
  if (answer.id !== id || answer.sum !== crypto.createHash('md5').update(body).digest('hex'))
    throw new WrongAnswer(`the answer to another request: ${text}`);
  if (p.service === 'web' && !answer.lua) throw new WrongAnswer(`the script did not run at ${answer.app}`);
  if (p.identity && !answer.peer?.includes(`/sa/${p.identity}`))
    throw new WrongAnswer(`${answer.app} saw the identity ${answer.peer}`);
}

async function http1(p, id, signal) {
  const body = crypto.randomBytes(p.body_bytes);
  p.agent ??= p.keeps_alive && new (p.site ? https : http).Agent({ keepAlive: true });
  const response = await new Promise((resolve, reject) => {
    const call = request(p, headersOf(p, id), { agent: p.agent, signal, method: body.length ? 'POST' : 'GET' });
    call.on('error', (e) => reject(new Error(`${e.message}${call.reusedSocket ? ' on a reused connection' : ''}`)));
    call.on('response', resolve).end(body);
  });
  let text = '';
  for await (const bytes of response) text += bytes;
  checkAnswer(p, id, body, response.statusCode, text);
}

function exchange(p, head, body, signal, mayRepeat = true) {
  return new Promise((resolve, reject) => {
    const stream = openStream(p, head);
    const seen = { text: '' };
    signal.addEventListener('abort', () => stream.destroy(new Error('timed out')));
    for (const event of ['response', 'trailers']) stream.on(event, (fields) => Object.assign(seen, fields));
    stream.on('data', (bytes) => (seen.text += bytes)).on('error', (e) => (seen.error = e));
    stream.on('close', () => {
      // As in gRPC's libraries: a refused stream has not been processed.
      const isRefused = stream.rstCode === http2.constants.NGHTTP2_REFUSED_STREAM;
      if (isRefused && mayRepeat) resolve(exchange(p, head, body, signal, false));
      else if (seen.error || !seen[':status']) reject(seen.error ?? new Error(`stream reset ${stream.rstCode}`));
      else resolve(seen);
    });
    stream.end(body);
  });
}

async function h2(p, id, signal) {
  const body = crypto.randomBytes(p.body_bytes);
  const seen = await exchange(p, { ':method': 'POST', ':path': p.path, ...headersOf(p, id) }, body, signal);
  checkAnswer(p, id, body, seen[':status'], seen.text);
}

async function grpc(p, id, signal) {
  const seen = await exchange(p, grpcHead(id), grpcMessage(id), signal);
  if (seen['grpc-status'] !== '0') throw new Error(`grpc ${seen['grpc-status']} ${seen['grpc-message']}`);
  if (!seen.text.endsWith(id)) throw new WrongAnswer(`the answer to another request: ${seen.text}`);
}

async function tcp(p, id, signal) {
  let text = '';
  for await (const bytes of net.connect({ host: p.host, port: p.port, signal }).end(id)) text += bytes;
  if (!text.endsWith(id)) throw new Error(`closed after "${text}"`);
}

async function jwt(p) {
  const claims = JSON.parse(Buffer.from(fs.readFileSync(p.path, 'utf8').split('.')[1], 'base64url'));
  if (claims.exp < now()) throw new Error('the token has expired');
}

const CALLS = { http1, h2, grpc, tcp, jwt, lookup: (p) => dns.promises.lookup(p.host, 4) };

// ---- long connections: each gives a stream that echoes ----

function websocket(p, id) {
  const headers = {
    'x-id': id, connection: 'Upgrade', upgrade: 'websocket', 'sec-websocket-version': 13,
    'sec-websocket-key': crypto.randomBytes(16).toString('base64'),
  };
  return new Promise((resolve, reject) => {
    const call = request(p, headers, { agent: false, timeout: CALL_TIMEOUT_MS });
    call.on('upgrade', (_, socket, rest) => {
      socket.setTimeout(0).unshift(rest);
      resolve(socket);
    });
    call.on('response', (response) => {
      response.destroy();
      reject(new Error(`status ${response.statusCode}`));
    });
    call.on('timeout', () => call.destroy(new Error('timed out'))).on('error', reject).end();
  });
}

const STREAMS = { websocket, tcp: (p) => net.connect(p.port, p.host), grpc: (p, id) => openStream(p, grpcHead(id)) };

// ---- the probes ----

const counts = {};

function record(p, result, error) {
  counts[p.name][error ? 'failed' : 'served']++;
  const isWrong = error instanceof WrongAnswer;
  if (isWrong || !['any', error ? 'forbidden' : 'allowed'].includes(p.expect))
    print({ probe: p.name, ...result, ended: now(), error: error && String(error), is_wrong: isWrong });
}

async function callOnce(p, id) {
  const began = now();
  const limit = new AbortController();
  const timer = setTimeout(() => limit.abort(), p.expect === 'forbidden' ? FORBIDDEN_TIMEOUT_MS : CALL_TIMEOUT_MS);
  await CALLS[p.kind](p, id, limit.signal).then(() => record(p, { began }), (e) => record(p, { began }, e));
  clearTimeout(timer);
}

async function echoUntilClosed(p, id) {
  const result = { opened: now(), began: now() };
  let stream, timer;
  try {
    stream = await STREAMS[p.kind](p, id);
    await new Promise((_, reject) => {
      const fail = (why) => reject(new Error(why));
      let text = '';
      const send = () => {
        result.began = now();
        stream.write(p.kind === 'grpc' ? grpcMessage(id) : id);
        timer = setTimeout(fail, ECHO_TIMEOUT_MS, 'timed out');
      };
      stream.on('data', (bytes) => {
        text += bytes;
        result.app ??= appIn(text);
        if (!text.endsWith(id)) return;
        text = '';
        record(p, result);
        clearTimeout(timer);
        timer = setTimeout(send, p.every_ms);
      });
      stream.on('trailers', (fields) => fail(`grpc ${fields['grpc-status']} ${fields['grpc-message']}`));
      stream.on('error', reject).on('end', () => fail('ended')).on('close', () => fail('closed'));
      send();
    });
  } catch (e) {
    record(p, result, e);
  }
  clearTimeout(timer);
  stream?.destroy();
}

async function run(p) {
  counts[p.name] = { served: 0, failed: 0 };
  for (let n = 0; ; n++) {
    await sleep(p.every_ms * (0.5 + Math.random()));
    await (p.is_long ? echoUntilClosed : callOnce)(p, `${p.expect}-${p.name}-${n}`);
  }
}

JSON.parse(process.argv[2]).forEach(run);
process.on('SIGTERM', () => {
  print({ counts });
  process.exit();
});
