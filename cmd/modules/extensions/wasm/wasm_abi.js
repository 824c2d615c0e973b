/* The functions of the proxy-wasm ABI 0.2.1 that concern a request or a connection, and access to
 * the module's memory. They run in the same engine as the module (wasm_engine.c), because only there
 * can they reach that memory. wasm_calls.js and wasm_shared.js have the others.
 *
 * Source: https://github.com/proxy-wasm/spec, abi-versions/v0.2.1. */

const OK = 0, NOT_FOUND = 1, BAD_ARGUMENT = 2, SERIALIZATION_FAILURE = 3, PARSE_FAILURE = 4, BAD_MEMORY = 6,
      IS_EMPTY = 7, CAS_MISMATCH = 8, INTERNAL_FAILURE = 10, UNIMPLEMENTED = 12;
/* Limit (Wasm): Size of the memory of a module.
 * If exceeded: Its process is terminated, and `failStrategy` applies. */
const MEMORY_MAX = 512 << 20;
const LOG_LINE_MAX = 4096;

/* A host function throws this to return an error status to the module. */
class CallError {
    constructor(status) {
        this.status = status;
    }
}
const badMemory = new CallError(BAD_MEMORY), badArgument = new CallError(BAD_ARGUMENT),
      notFound = new CallError(NOT_FOUND), parseFailure = new CallError(PARSE_FAILURE);

/* ---- the module's memory ---- */

let on = null; /* its exports */
let heap = EMPTY, heapWords = null;

/* Views are detached whenever the memory grows. */
function refresh() {
    if (heap.length > 0)
        return;
    heap = new Uint8Array(on.memory.buffer);
    heapWords = new DataView(on.memory.buffer);
    if (heap.length > MEMORY_MAX)
        throw new Error('it uses more than ' + (MEMORY_MAX >> 20) + ' MB of memory');
}

/* Arguments arrive as signed numbers. The memory is smaller than 2 GB, so a negative one is bad. */
function checkRange(at, n) {
    if (at < 0 || n < 0 || at + n > heap.length)
        throw badMemory;
}
function getText(at, n) {
    checkRange(at, n);
    return textAt(heap, at, n);
}
function getBytes(at, n) {
    checkRange(at, n);
    return Bytes.of(heap, at, n);
}
function setWord(at, v) {
    checkRange(at, 4);
    putWord(heap, at, v);
    return OK;
}
function setLong(at, v) {
    checkRange(at, 8);
    heapWords.setBigUint64(at, v, true);
    return OK;
}

/* Have the module allocate `n` bytes for a result, tell it where they are, and return that. */
function allocate(n, dataAt, sizeAt) {
    let at = 0;
    if (n > 0) {
        at = on.allocate(n);
        refresh();
        if (at === 0)
            throw badMemory;
        checkRange(at, n);
    }
    setWord(dataAt, at);
    setWord(sizeAt, n);
    return at;
}
function give(data, start, n, dataAt, sizeAt) {
    const at = allocate(n, dataAt, sizeAt);
    copy(heap, at, data, start, n);
    return OK;
}
function giveBytes(b, dataAt, sizeAt) {
    return give(b.data, 0, b.n, dataAt, sizeAt);
}
function giveValue(fields, field, dataAt, sizeAt) {
    return field < 0 ? NOT_FOUND : give(fields.data, fields.valueAt(field), fields.valueSize(field), dataAt, sizeAt);
}

/* ---- lists of fields as the ABI has them: the count, all lengths, all texts with a NUL ---- */

function pairsSize(fields) {
    return 4 + fields.n + 2 * fields.count;
}

function givePairs(fields, dataAt, sizeAt) {
    const start = allocate(pairsSize(fields), dataAt, sizeAt);
    let lengthAt = start + 4, at = lengthAt + 8 * fields.count;
    putWord(heap, start, fields.count);
    for (let from = 0; from < fields.n; lengthAt += 4) { /* names and values alike */
        const n = wordAt(fields.data, from);
        putWord(heap, lengthAt, n);
        copy(heap, at, fields.data, from + 4, n);
        heap[at + n] = 0;
        at += n + 1;
        from += 4 + n;
    }
    return OK;
}

function getPairs(start, size) {
    const fields = new Bytes();
    checkRange(start, size);
    if (size < 4)
        return fields;
    const count = wordAt(heap, start) >>> 0;
    let at = start + 4 + 8 * count;
    if (at > start + size)
        throw parseFailure;
    for (let i = 0; i < count; i++) {
        const name = wordAt(heap, start + 4 + 8 * i) >>> 0, value = wordAt(heap, start + 8 + 8 * i) >>> 0;
        if (at + name + value + 2 > start + size)
            throw parseFailure;
        fields.add(heap, at, name, heap, at + name + 1, value);
        at += name + value + 2;
    }
    return fields;
}

/* ---- contexts ---- */

const BODY_BIT = 16; /* the first in `present` and `changed`, behind those of the four maps */

/* The plugin itself, a request or a connection. */
class Context {
    constructor() {
        /* the headers and trailers of the request, then those of the response */
        this.maps = [new Bytes(), new Bytes(), new Bytes(), new Bytes()];
        this.bodies = [new Bytes(), new Bytes()]; /* from the client, and to it */
        this.attributes = new Bytes(); /* of the first event */
        this.later = new Bytes();      /* those that can change, of the last event */
        this.next = null;     /* in its bucket */
        this.isDirty = false; /* it is in `dirty` */
        this.reset();
    }
    reset() {
        for (let i = 0; i < 4; i++)
            this.maps[i].shrink();
        this.bodies[0].shrink();
        this.bodies[1].shrink();
        this.attributes.shrink();
        this.later.shrink();
        this.id = 0;
        this.present = this.changed = 0; /* bits of maps and bodies */
        this.resumed = this.closed = 0;  /* bits of the two directions */
        this.lanes = null;      /* of a connection: how many bytes came, and whether the last */
        this.reply = null;
        this.properties = null; /* those that the module has set */
        this.isEnding = false;
    }
    touch() {
        if (!this.isDirty)
            dirty.push(this);
        this.isDirty = true;
    }
}

/* Contexts by their ids. A Map would allocate as its entries come and go. */
const contexts = {
    buckets: new Array(4096).fill(null),
    get(id) {
        let context = this.buckets[id & 4095];
        while (context !== null && context.id !== id)
            context = context.next;
        return context;
    },
    add(context) {
        context.next = this.buckets[context.id & 4095];
        this.buckets[context.id & 4095] = context;
    },
    remove(context) {
        let before = this.buckets[context.id & 4095];
        if (before === context) {
            this.buckets[context.id & 4095] = context.next;
            return;
        }
        while (before.next !== context)
            before = before.next;
        before.next = context.next;
    },
};

const root = new Context();
const dirty = []; /* contexts with pending commands */
const ended = []; /* contexts for which the module has called proxy_done */
let current = root;
let configuration = NONE, vmConfiguration = NONE, logLevel = 2;

/* What the current callback of a call may read: maps from 4 to 7, buffers 4 and 5, and a status. */
const callResult = {maps: [NONE, NONE, NONE, NONE], buffers: [null, null], status: 0, message: NONE};

function mapOf(id) {
    if (id < 0 || id > 7)
        throw badArgument;
    return id < 4 ? current.maps[id] : callResult.maps[id - 4];
}
function changedMap(id) {
    if (id < 0 || id > 3 || !(current.present & 1 << id))
        throw badArgument;
    current.changed |= 1 << id;
    current.touch();
    return current.maps[id];
}

const HOST = Bytes.ofText('host'), AUTHORITY = Bytes.ofText(':authority');

/* As in Envoy, "host" is another name of a request's :authority. */
function findHeader(id, at, n) {
    let isHost = id === 0 && n === HOST.n;
    checkRange(at, n);
    for (let i = 0; isHost && i < n; i++)
        isHost = lower(heap[at + i]) === HOST.data[i];
    return isHost ? mapOf(id).find(0, AUTHORITY.data, 0, AUTHORITY.n) : mapOf(id).find(0, heap, at, n);
}

/* Buffers and streams 0 and 1 are those of a request, 2 and 3 those of a connection. */
function isOfCurrent(id) {
    return id >> 1 === (current.lanes ? 1 : 0);
}
function bufferOf(id) {
    const VM_CONFIGURATION = 6, PLUGIN_CONFIGURATION = 7;
    if (id < 0 || id > 8)
        throw badArgument;
    if (isOfCurrent(id) && current.present & BODY_BIT << (id & 1))
        return current.bodies[id & 1];
    if (id === VM_CONFIGURATION || id === PLUGIN_CONFIGURATION)
        return id === VM_CONFIGURATION ? vmConfiguration : configuration;
    if ((id === 4 || id === 5) && callResult.buffers[id - 4])
        return callResult.buffers[id - 4];
    throw notFound;
}

/* ---- properties ---- */

const path = new Bytes();
const MAP_PROPERTIES = ['request.headers', 'request.trailers', 'response.headers', 'response.trailers'];

/* The segments of a path are separated by NUL here, and by dots in attributes. */
function readPath(at, n) {
    checkRange(at, n);
    path.clear().append(heap, at, n > 0 && heap[at + n - 1] === 0 ? n - 1 : n);
    for (let i = 0; i < path.n; i++)
        path.data[i] = path.data[i] || 46;
}

const XDS_NODE = [...'xds\0node'].map((c) => c.charCodeAt(0));

/* Envoy has moved `node` to `xds.node`. Returns the size of that prefix, or 0. */
function xdsPrefixSize(at, n) {
    return n >= XDS_NODE.length && XDS_NODE.every((c, i) => heap[at + i] === c) ? 4 : 0;
}

function findAttribute(attributes) {
    for (let field = 0; field < attributes.n; field = attributes.next(field)) {
        let i = attributes.nameSize(field) === path.n ? 0 : -1;
        while (i >= 0 && i < path.n && attributes.data[field + 4 + i] === path.data[i])
            i++;
        if (i === path.n)
            return field;
    }
    return -1;
}

function giveProperty(dataAt, sizeAt) {
    const context = current, name = context.properties || root.properties ? path.text() : '';
    let field;
    if (context.properties && context.properties.has(name))
        return giveBytes(context.properties.get(name), dataAt, sizeAt);
    if ((field = findAttribute(context.later)) >= 0)
        return giveValue(context.later, field, dataAt, sizeAt);
    if ((field = findAttribute(context.attributes)) >= 0)
        return giveValue(context.attributes, field, dataAt, sizeAt);
    if (root.properties && root.properties.has(name))
        return giveBytes(root.properties.get(name), dataAt, sizeAt);
    if ((field = findAttribute(root.attributes)) >= 0)
        return giveValue(root.attributes, field, dataAt, sizeAt);
    const text = path.text(), id = MAP_PROPERTIES.findIndex((p) => text === p || text.startsWith(p + '.'));
    if (id < 0 || !(context.present & 1 << id))
        return NOT_FOUND;
    const fields = context.maps[id], skip = MAP_PROPERTIES[id].length + 1;
    if (path.n < skip)
        return givePairs(fields, dataAt, sizeAt);
    return giveValue(fields, fields.find(0, path.data, skip, path.n - skip), dataAt, sizeAt);
}

/* ---- what the module may call ---- */

let lastMs = 0, lastNs = 0n;

/* The clock never goes back, so it also serves as the monotonic one. */
function now() {
    const ms = Date.now();
    if (ms > lastMs) {
        lastMs = ms;
        lastNs = BigInt(ms) * 1000000n;
    }
    return lastNs;
}

const logLine = new Bytes();

function log(level, data, start, n) {
    if (level >= logLevel)
        command(LOG, current.id, level, 0, logLine.clear().append(data, start, Math.min(n, LOG_LINE_MAX)));
    return OK;
}

const host = {
    proxy_log(level, at, n) {
        checkRange(at, n);
        return level < 0 || level > 5 ? BAD_ARGUMENT : log(level, heap, at, n);
    },
    proxy_get_log_level: (to) => setWord(to, logLevel),
    proxy_get_current_time_nanoseconds: (to) => setLong(to, now()),
    proxy_set_tick_period_milliseconds(ms) {
        command(TICK, ROOT, ms);
        return OK;
    },

    proxy_get_buffer_bytes(id, start, max, dataAt, sizeAt) {
        const b = bufferOf(id), from = Math.min(start >>> 0, b.n);
        return give(b.data, from, Math.min(max >>> 0, b.n - from), dataAt, sizeAt);
    },
    proxy_set_buffer_bytes(id, start, size, at, n) {
        const b = bufferOf(id), from = Math.min(start >>> 0, b.n);
        checkRange(at, n);
        if (!isOfCurrent(id))
            return BAD_ARGUMENT;
        b.splice(from, Math.min(size >>> 0, b.n - from), heap, at, n);
        current.changed |= BODY_BIT << (id & 1);
        current.touch();
        return OK;
    },
    proxy_get_buffer_status(id, sizeAt, flagsAt) {
        setWord(sizeAt, bufferOf(id).n);
        return setWord(flagsAt, 0);
    },

    proxy_get_header_map_size: (id, sizeAt) => setWord(sizeAt, pairsSize(mapOf(id))),
    proxy_get_header_map_pairs: (id, dataAt, sizeAt) => givePairs(mapOf(id), dataAt, sizeAt),
    proxy_set_header_map_pairs(id, at, n) {
        const fields = getPairs(at, n);
        changedMap(id).clear().append(fields.data, 0, fields.n).count = fields.count;
        return OK;
    },
    proxy_get_header_map_value: (id, at, n, dataAt, sizeAt) => giveValue(mapOf(id), findHeader(id, at, n), dataAt, sizeAt),
    proxy_add_header_map_value(id, at, n, valueAt, valueSize) {
        checkRange(at, n);
        checkRange(valueAt, valueSize);
        changedMap(id).add(heap, at, n, heap, valueAt, valueSize);
        return OK;
    },
    proxy_replace_header_map_value(id, at, n, valueAt, valueSize) {
        checkRange(valueAt, valueSize);
        const field = findHeader(id, at, n), fields = changedMap(id);
        if (field < 0) {
            fields.add(heap, at, n, heap, valueAt, valueSize);
        } else {
            fields.setValue(field, heap, valueAt, valueSize);
            fields.remove(fields.next(field), heap, at, n);
        }
        return OK;
    },
    proxy_remove_header_map_value(id, at, n) {
        checkRange(at, n);
        changedMap(id).remove(0, heap, at, n);
        return OK;
    },
    proxy_clear_route_cache: () => OK, /* the route is chosen after all modules */

    proxy_continue_stream(type) {
        if (type < 0 || type > 3)
            return BAD_ARGUMENT;
        if (!isOfCurrent(type))
            return UNIMPLEMENTED;
        current.resumed |= 1 << (type & 1);
        current.touch();
        return OK;
    },
    proxy_close_stream(type) {
        if (type < 0 || type > 3)
            return BAD_ARGUMENT;
        current.closed |= 1 << (type & 1);
        current.touch();
        return OK;
    },
    proxy_get_status(codeAt, dataAt, sizeAt) {
        setWord(codeAt, callResult.status);
        return giveBytes(callResult.message, dataAt, sizeAt);
    },
    proxy_send_local_response(status, detailsAt, detailsSize, bodyAt, bodySize, fieldsAt, fieldsSize, grpcStatus) {
        current.reply = [status, grpcStatus, getBytes(detailsAt, detailsSize), getBytes(bodyAt, bodySize), getPairs(fieldsAt, fieldsSize)];
        current.touch();
        return OK;
    },

    proxy_set_effective_context(id) {
        const context = contexts.get(id);
        if (context === null)
            return BAD_ARGUMENT;
        current = context;
        return OK;
    },
    proxy_done() {
        if (!current.isEnding)
            return NOT_FOUND;
        current.isEnding = false;
        ended.push(current);
        return OK;
    },

    proxy_get_property(at, n, dataAt, sizeAt) {
        const skip = xdsPrefixSize(at, n);
        readPath(at + skip, n - skip);
        return giveProperty(dataAt, sizeAt);
    },
    proxy_set_property(at, n, valueAt, valueSize) {
        const value = getBytes(valueAt, valueSize);
        readPath(at, n);
        current.properties = (current.properties || new Map()).set(path.text(), value);
        if (current !== root && !current.lanes)
            command(PROPERTY, current.id, 0, 0, path, value);
        return OK;
    },

    /* Emscripten's, in modules of the C++ SDK. */
    emscripten_notify_memory_growth() {},
    pthread_equal: (a, b) => (a === b ? 1 : 0),
};
