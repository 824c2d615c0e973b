// A collector of traces and logs for tests, by OpenTelemetry's own code for the messages: node collector.js GRPC-PORT HTTP-PORT FILE.
// It takes OTLP over gRPC, and on the other port OTLP over HTTP (/v1/traces, /v1/logs; protobuf or JSON) and Zipkin (/api/v2/spans). FILE gets a line
// of JSON for each message: {way, headers, message}. While FILE.busy exists every message is answered "not now", and FILE.refused made.
// While FILE.answer exists, HTTP requests get what it says, {status, headers, rejected}, and FILE.refused a line with their time and sender.
const fs = require('fs');
const http = require('http');
const path = require('path');
const grpc = require('@grpc/grpc-js');

const root = require(path.join(path.dirname(require.resolve('@opentelemetry/otlp-transformer')), 'generated', 'root'));
const { trace, logs } = root.opentelemetry.proto.collector;
const [grpcPort, httpPort, file] = process.argv.slice(2);
const shape = { longs: String, bytes: String, enums: String };
const kinds = { trace: trace.v1.ExportTraceServiceRequest, logs: logs.v1.ExportLogsServiceRequest };

function isBusy() {
  const busy = fs.existsSync(`${file}.busy`);
  if (busy) fs.writeFileSync(`${file}.refused`, '');
  return busy;
}
const keep = (way, headers, message) => fs.appendFileSync(file, `${JSON.stringify({ way, headers, message })}\n`);

// In JSON ids are hexadecimal, where the code of Protocol Buffers expects base64.
const isId = (name) => ['traceId', 'spanId', 'parentSpanId'].includes(name);
const parse = (body) => JSON.parse(body, (name, value) => (isId(name) ? Buffer.from(value, 'hex').toString('base64') : value));

function read(kind, body, isJson) {
  const message = isJson ? kinds[kind].fromObject(parse(body)) : kinds[kind].decode(body);
  const wrong = kinds[kind].verify(message);
  if (wrong) throw new Error(wrong);
  return kinds[kind].toObject(message, shape);
}

const bytes = (b) => b;
const method = (name) => ({
  path: `/opentelemetry.proto.collector.${name}/Export`, requestStream: false, responseStream: false,
  requestSerialize: bytes, requestDeserialize: bytes, responseSerialize: bytes, responseDeserialize: bytes,
});
const take = (kind) => (call, done) => {
  if (isBusy()) return done({ code: grpc.status.UNAVAILABLE });
  keep(`grpc ${kind}`, call.metadata.getMap(), read(kind, call.request));
  return done(null, Buffer.alloc(0));
};

const server = new grpc.Server();
server.addService({ Export: method('trace.v1.TraceService') }, { Export: take('trace') });
server.addService({ Export: method('logs.v1.LogsService') }, { Export: take('logs') });
server.bindAsync(`0.0.0.0:${grpcPort}`, grpc.ServerCredentials.createInsecure(), (e) => { if (e) throw e; });

http.createServer((request, response) => {
  const parts = [];
  request.on('data', (part) => parts.push(part));
  request.on('end', () => {
    const body = Buffer.concat(parts);
    if (isBusy()) { response.writeHead(503).end(); return; }
    if (fs.existsSync(`${file}.answer`)) {
      const { status, headers, rejected } = JSON.parse(fs.readFileSync(`${file}.answer`));
      const partial = { partialSuccess: { rejectedSpans: rejected, errorMessage: 'too old' } };
      fs.appendFileSync(`${file}.refused`, `${Date.now()} ${/URI=([^;]*)/.exec(request.headers['x-forwarded-client-cert'])?.[1]}\n`);
      response.writeHead(status, headers).end(rejected ? trace.v1.ExportTraceServiceResponse.encode(partial).finish() : '');
      return;
    }
    const isJson = request.headers['content-type'] === 'application/json';
    const way = isJson ? 'json http' : 'http';
    if (request.url === '/api/v2/spans') keep('zipkin', request.headers, JSON.parse(body));
    else if (request.url === '/v1/traces') keep(`${way} trace`, request.headers, read('trace', body, isJson));
    else if (request.url === '/v1/logs') keep(`${way} logs`, request.headers, read('logs', body, isJson));
    else { response.writeHead(404).end(); return; }
    response.writeHead(202).end();
  });
}).listen(Number(httpPort));
