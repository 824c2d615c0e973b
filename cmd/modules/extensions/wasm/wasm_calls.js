/* The HTTP and gRPC calls of a module. For gRPC the agent carries an HTTP/2 stream
 * (cmd/modules/extensions/proxy/wasm_call.h), and the messages and the status are handled here.
 *
 * Source: https://github.com/grpc/grpc/blob/master/doc/PROTOCOL-HTTP2.md */

const GRPC_UNKNOWN = 2, GRPC_RESOURCE_EXHAUSTED = 8, GRPC_INTERNAL = 13;
const GRPC_OF_HTTP = {400: 13, 401: 16, 403: 7, 404: 12, 429: 14, 502: 14, 503: 14, 504: 14};
/* Limit (Wasm): Size of a gRPC message of a module in either direction. The response to its HTTP
 * call has the same limit.
 * If exceeded: `BAD_ARGUMENT`, or the call fails with `RESOURCE_EXHAUSTED`. */
const GRPC_MESSAGE_MAX = 1 << 20, GRPC_CALL_MS = 30000;

const grpcCalls = new Map();
let lastCall = 0;
let lastWorker = 0; /* as the upper bits of a context */

function newCall(idAt) {
    do
        lastCall = (lastCall & 0x3fffffff) + 1;
    while (grpcCalls.has(lastCall));
    setWord(idAt, lastCall);
    return lastCall;
}

/* The context by which all commands of a call reach the same worker. */
function routeOfCall() {
    return current === root ? lastWorker : current.id;
}

/* Run a callback of the root context, which may read `callResult`. */
function deliver(callback, id, argument) {
    current = root;
    if (callback)
        callback(ROOT, id, argument);
    forgetResult();
}

function forgetResult() {
    callResult.maps.fill(NONE);
    callResult.buffers.fill(null);
    callResult.status = 0;
    callResult.message = NONE;
}

function onCallEnded() {
    const fields = callResult.maps[2] = event.fields.copy(), trailers = callResult.maps[3] = event.moreFields.copy();
    callResult.buffers[0] = event.body.copy();
    callResult.status = Number(fields.get(':status') || 0);
    if (on.proxy_on_http_call_response)
        on.proxy_on_http_call_response(ROOT, event.number, fields.count, event.body.n, trailers.count);
    forgetResult();
}

/* ---- beginning a gRPC call ---- */

/* Return the length-delimited fields of a protobuf message by their numbers, or null. */
function readMessage(text) {
    const fields = new Map();
    let at = 0;
    const varint = () => {
        let v = 0;
        for (let scale = 1; at < text.length; scale *= 128) {
            v += (text.charCodeAt(at) & 127) * scale;
            if (text.charCodeAt(at++) < 128)
                return v;
        }
        return Infinity;
    };
    while (at < text.length) {
        const tag = varint(), value = varint();
        if (tag % 8 !== 0 && tag % 8 !== 2 || value === Infinity || (tag % 8 === 2 && at + value > text.length))
            return null;
        if (tag % 8 === 2)
            fields.set(Math.floor(tag / 8), text.slice(at, at += value));
    }
    return fields;
}

/* A service is the name of a cluster, or Envoy's message GrpcService with either a cluster or a
 * target, "HOST:PORT". */
function grpcTarget(service) {
    const ENVOY_GRPC = 1, GOOGLE_GRPC = 2;
    const message = service < ' ' ? readMessage(service) : new Map([[0, service]]);
    const inner = (number) => message && readMessage(message.get(number) || '') || new Map();
    const address = /^(?:dns:\/\/\/)?(.+):(\d+)$/.exec(inner(GOOGLE_GRPC).get(1) || '');
    const cluster = address ? `outbound|${address[2]}||${address[1]}` : message && message.get(0) || inner(ENVOY_GRPC).get(1);
    if (!cluster)
        throw parseFailure;
    return {cluster, authority: inner(ENVOY_GRPC).get(2) || cluster.split('|').pop()};
}

function grpcFrame(at, n) {
    checkRange(at, n);
    if (n > GRPC_MESSAGE_MAX)
        throw badArgument;
    return Bytes.of([0, n >> 24, n >> 16, n >> 8, n], 0, 5).append(heap, at, n);
}

/* A unary call has a `message` and a timeout. */
function beginGrpc(service, method, metadata, message, timeoutMs, idAt) {
    const target = grpcTarget(service), fields = new Bytes();
    const call = {id: newCall(idAt), route: routeOfCall(), isUnary: message !== NONE, isClosed: message !== NONE, input: new Bytes(), response: null};
    fields.addText(':method', 'POST');
    fields.addText(':path', method);
    fields.addText(':authority', target.authority);
    fields.addText('content-type', 'application/grpc');
    fields.addText('te', 'trailers');
    if (timeoutMs > 0)
        fields.addText('grpc-timeout', Math.min(timeoutMs, 99999999) + 'm');
    fields.append(metadata.data, 0, metadata.n).count += metadata.count;
    grpcCalls.set(call.id, call);
    command(STREAM, call.route, call.id, timeoutMs, Bytes.ofText(target.cluster), message, fields, NONE, BigInt(call.isUnary ? LAST : 0));
    return OK;
}

function cancelGrpc(call) {
    grpcCalls.delete(call.id);
    command(STREAM_CANCEL, call.route, call.id);
    return OK;
}

function grpcCall(id) {
    if (!grpcCalls.has(id))
        throw notFound;
    return grpcCalls.get(id);
}

/* ---- its response ---- */

/* As in Envoy, a unary call gets either its response or a status. */
function endGrpc(call, status, message) {
    if (grpcCalls.get(call.id) !== call)
        return; /* a callback has cancelled it */
    cancelGrpc(call);
    if (call.isUnary && status === 0 && call.response)
        deliverMessage(call, call.response);
    else if (call.isUnary && status === 0)
        deliverClose(call, GRPC_INTERNAL, 'the response has no message');
    else
        deliverClose(call, status, message);
}

function deliverClose(call, status, message) {
    callResult.status = status;
    callResult.message = Bytes.ofText(message);
    deliver(on.proxy_on_grpc_close, call.id, status);
}

function deliverMessage(call, message) {
    callResult.buffers[1] = message;
    deliver(on.proxy_on_grpc_receive, call.id, message.n);
}

function deliverMetadata(call, map, fields) {
    if (call.isUnary || !grpcCalls.has(call.id))
        return;
    callResult.maps[map] = fields;
    deliver(map === 0 ? on.proxy_on_grpc_receive_initial_metadata : on.proxy_on_grpc_receive_trailing_metadata, call.id, fields.count);
}

function readGrpcMessages(call) {
    const b = call.input;
    let at = 0;
    while (b.n - at >= 5 && grpcCalls.has(call.id)) {
        const n = (b.data[at + 1] << 24 | b.data[at + 2] << 16 | b.data[at + 3] << 8 | b.data[at + 4]) >>> 0;
        if (b.data[at] !== 0)
            return endGrpc(call, GRPC_INTERNAL, 'a message is compressed');
        if (n > GRPC_MESSAGE_MAX)
            return endGrpc(call, GRPC_RESOURCE_EXHAUSTED, 'a message is too long');
        if (b.n - at - 5 < n)
            break;
        if (call.isUnary)
            call.response = Bytes.of(b.data, at + 5, n);
        else
            deliverMessage(call, Bytes.of(b.data, at + 5, n));
        at += 5 + n;
    }
    b.splice(0, at, EMPTY, 0, 0);
}

function endByTrailers(call, trailers) {
    const status = trailers.get('grpc-status'), escaped = trailers.get('grpc-message') || '';
    deliverMetadata(call, 1, trailers);
    if (status === '0' && call.input.n > 0)
        endGrpc(call, GRPC_INTERNAL, 'a message is incomplete');
    else
        endGrpc(call, /^\d{1,2}$/.test(status) ? Number(status) : GRPC_UNKNOWN,
                escaped.replace(/%([0-9a-f]{2})/gi, (_, digits) => String.fromCharCode(parseInt(digits, 16))));
}

function onStreamData() {
    const call = grpcCalls.get(event.number), head = event.fields.copy(), status = head.get(':status');
    if (call === undefined)
        return;
    if (head.get('grpc-status') !== undefined) /* the response has only trailers */
        return endByTrailers(call, head);
    if (status !== undefined && status !== '200')
        return endGrpc(call, GRPC_OF_HTTP[status] || GRPC_UNKNOWN, 'HTTP status ' + status);
    if (status !== undefined)
        deliverMetadata(call, 0, head);
    call.input.append(eventBytes, event.body.at, event.body.n);
    readGrpcMessages(call);
    if (event.value !== 0)
        endGrpc(call, event.value, event.text.text());
    else if (event.more === LAST)
        endByTrailers(call, event.moreFields.copy());
}

Object.assign(host, {
    proxy_http_call(nameAt, nameSize, fieldsAt, fieldsSize, bodyAt, bodySize, trailersAt, trailersSize, timeoutMs, idAt) {
        const cluster = getBytes(nameAt, nameSize), body = getBytes(bodyAt, bodySize);
        const fields = getPairs(fieldsAt, fieldsSize), trailers = getPairs(trailersAt, trailersSize);
        if (!fields.get(':method') || !fields.get(':path') || (fields.get(':authority') ?? fields.get('host')) === undefined)
            return BAD_ARGUMENT;
        command(CALL, routeOfCall(), newCall(idAt), timeoutMs, cluster, body, fields, trailers);
        return OK;
    },

    proxy_grpc_call: (at, n, nameAt, nameSize, methodAt, methodSize, fieldsAt, fieldsSize, messageAt, messageSize, timeoutMs, idAt) =>
        beginGrpc(getText(at, n), `/${getText(nameAt, nameSize)}/${getText(methodAt, methodSize)}`, getPairs(fieldsAt, fieldsSize),
                  grpcFrame(messageAt, messageSize), timeoutMs >>> 0 || GRPC_CALL_MS, idAt),
    proxy_grpc_stream: (at, n, nameAt, nameSize, methodAt, methodSize, fieldsAt, fieldsSize, idAt) =>
        beginGrpc(getText(at, n), `/${getText(nameAt, nameSize)}/${getText(methodAt, methodSize)}`, getPairs(fieldsAt, fieldsSize), NONE, 0, idAt),
    proxy_grpc_send(id, at, n, isLast) {
        const call = grpcCall(id);
        if (call.isClosed)
            return BAD_ARGUMENT;
        command(STREAM_SEND, call.route, id, isLast ? LAST : 0, NONE, grpcFrame(at, n));
        call.isClosed = isLast !== 0;
        return OK;
    },
    proxy_grpc_close(id) {
        const call = grpcCall(id);
        if (call.isUnary)
            return cancelGrpc(call);
        if (!call.isClosed)
            command(STREAM_SEND, call.route, id, LAST);
        call.isClosed = true;
        return OK;
    },
    proxy_grpc_cancel: (id) => cancelGrpc(grpcCall(id)),
});
