/* Starts the module, turns events into its callbacks, and its changes into commands. `handle` is the
 * entry point of wasm_engine.c. */

const SPARE_CONTEXTS = 256;
const OUTPUT_HIGH = 256 << 10; /* commands are sent once there are this many bytes */
const SERIAL = 0, READ = 1, WRITTEN = 2; /* the words of struct wasm_progress */

const progressWords = new Uint32Array(progress);
const spare = [];
let usesAttributes = false;

/* ---- starting ---- */

/* Turn a CallError into the result. No host function has more than twelve arguments. */
function guarded(f, memoryStatus) {
    return function (a, b, c, d, e, g, h, i, j, k, l, m) {
        refresh();
        try {
            return f(a, b, c, d, e, g, h, i, j, k, l, m);
        } catch (error) {
            if (error instanceof CallError)
                return error === badMemory ? memoryStatus : error.status;
            throw error;
        }
    };
}

function importOf({module, name, kind}) {
    const has = (table) => Object.prototype.hasOwnProperty.call(table, name);
    if (kind === 'function' && (module === 'wasi_snapshot_preview1' || module === 'wasi_unstable'))
        return has(wasi) ? guarded(wasi[name], WASI_FAULT) : withoutFiles(name);
    if (kind === 'function' && module === 'env' && (has(host) || name.startsWith('proxy_')))
        return has(host) ? guarded(host[name], BAD_MEMORY) : () => UNIMPLEMENTED;
    throw new Error('it needs ' + module + '.' + name + ', which no proxy has');
}

function instantiate() {
    const compiled = new WebAssembly.Module(code), imports = Object.create(null);
    const names = WebAssembly.Module.exports(compiled).map((e) => e.name);
    if (!names.includes('proxy_abi_version_0_2_0') && !names.includes('proxy_abi_version_0_2_1'))
        throw new Error(names.some((n) => n.startsWith('proxy_abi_version_')) ? 'it is of another version of the proxy-wasm ABI than 0.2'
                                                                             : 'it is no extension of a proxy: it has no proxy_abi_version_0_2_1');
    for (const i of WebAssembly.Module.imports(compiled)) {
        imports[i.module] = imports[i.module] || {};
        imports[i.module][i.name] = importOf(i);
        usesAttributes = usesAttributes || i.name === 'proxy_get_property';
    }
    on = Object.assign({}, new WebAssembly.Instance(compiled, imports).exports);
    if (!(on.memory instanceof WebAssembly.Memory))
        throw new Error('it has no memory');
    on.allocate = on.proxy_on_memory_allocate || on.malloc;
    if (!on.allocate)
        throw new Error('it has neither proxy_on_memory_allocate nor malloc');
    refresh();
}

function start() {
    const variables = event.fields.copy();
    for (let f = 0; f < variables.n; f = variables.next(f)) {
        environment.push(Bytes.of(variables.data, f + 4, variables.nameSize(f)).append([61], 0, 1)
            .append(variables.data, variables.valueAt(f), variables.valueSize(f)).append([0], 0, 1));
    }
    configuration = event.body.copy();
    vmConfiguration = event.text.copy();
    logLevel = event.number;
    event.moreFields.into(root.attributes);
    root.id = ROOT;
    contexts.add(root);
    instantiate();
    if (on._initialize) {
        on._initialize();
        if (on.main)
            on.main(0, 0);
    } else if (on._start) {
        on._start();
    }
    if (on.proxy_on_context_create)
        on.proxy_on_context_create(ROOT, 0);
    if (on.proxy_on_vm_start && !on.proxy_on_vm_start(ROOT, vmConfiguration.n))
        throw new Error('it does not start (proxy_on_vm_start)');
    if (on.proxy_on_configure && !on.proxy_on_configure(ROOT, configuration.n))
        throw new Error('it rejects its pluginConfig (proxy_on_configure)');
}

/* SDKs trap here if the module was written to have no requests, or is of the other type. */
function createContext(id) {
    try {
        on.proxy_on_context_create(id, ROOT);
    } catch (e) {
        if (e instanceof WebAssembly.RuntimeError)
            throw new Error('it traps in proxy_on_context_create; one that handles no traffic needs the annotation weft/background', { cause: e });
        throw e;
    }
}

/* The events that the module handles, as WASM_SEES_* bits. */
function subscriptions() {
    return [
        on.proxy_on_request_headers,
        on.proxy_on_request_body || on.proxy_on_request_trailers,
        on.proxy_on_response_headers,
        on.proxy_on_response_body || on.proxy_on_response_trailers,
        usesAttributes,
        on.proxy_on_done || on.proxy_on_log || on.proxy_on_delete,
    ].reduce((all, sees, i) => (sees ? all | 1 << i : all), 0);
}

/* ---- after a callback ---- */

function flushConnection(context) {
    for (let i = 0; i < 2; i++) {
        const lane = context.lanes[i];
        if (context.resumed & 1 << i) {
            command(PASS, context.id, i, lane.isLast, NONE, context.bodies[i], NONE, NONE, BigInt(lane.count));
            context.bodies[i].clear();
            lane.count = 0;
        }
    }
    if (context.closed)
        command(CLOSE, context.id, 0);
}

function flushRequest(context) {
    for (let i = 0; i < 4; i++) {
        if (context.changed & 1 << i)
            command(HEADERS, context.id, i, 0, NONE, NONE, context.maps[i]);
    }
    for (let i = 0; i < 2; i++) {
        if (context.changed & BODY_BIT << i)
            command(BODY, context.id, i, 0, NONE, context.bodies[i]);
    }
    if (context.reply !== null)
        command(REPLY, context.id, ...context.reply);
    for (let i = 0; i < 2; i++) {
        if ((context.closed | context.resumed) & 1 << i)
            command(context.closed & 1 << i ? CLOSE : CONTINUE, context.id, i);
    }
}

function finish(context) {
    current = context;
    if (on.proxy_on_log)
        on.proxy_on_log(context.id);
    if (on.proxy_on_delete)
        on.proxy_on_delete(context.id);
    contexts.remove(context);
    context.reset();
    if (spare.length < SPARE_CONTEXTS)
        spare.push(context);
    current = root;
}

/* Run the callbacks that the module has caused, and write its changes. */
function settle() {
    while (ended.length > 0 || readyQueues.length > 0) {
        current = root;
        if (ended.length > 0)
            finish(ended.shift());
        else if (on.proxy_on_queue_ready)
            on.proxy_on_queue_ready(ROOT, readyQueues.shift());
        else
            readyQueues.length = 0;
    }
    refresh();
    flushPrinted(0);
    flushPrinted(1);
    for (dirty.reverse(); dirty.length > 0;) { /* shift() would allocate */
        const context = dirty.pop();
        if (context.lanes)
            flushConnection(context);
        else
            flushRequest(context);
        context.changed = context.resumed = context.closed = 0;
        context.reply = null;
        context.isDirty = false;
    }
}

/* ---- events of requests and connections; each returns the module's action ---- */

function onHeaders(context, direction) {
    const callback = direction ? on.proxy_on_response_headers : on.proxy_on_request_headers;
    event.fields.into(context.maps[2 * direction]);
    context.present |= 1 << 2 * direction;
    return callback ? callback(context.id, event.fields.count, event.number & LAST) : 0;
}

function onBody(context, direction, flags) {
    const onData = direction ? on.proxy_on_response_body : on.proxy_on_request_body;
    const onTrailers = direction ? on.proxy_on_response_trailers : on.proxy_on_request_trailers;
    let action = 0;
    event.body.into(context.bodies[direction]);
    context.present |= BODY_BIT << direction;
    current = context;
    if (onData)
        action = onData(context.id, event.body.n, flags & TRAILERS ? 0 : flags & LAST);
    if (!(flags & TRAILERS))
        return action;
    event.fields.into(context.maps[2 * direction + 1]);
    context.present |= 2 << 2 * direction;
    current = context;
    return onTrailers ? onTrailers(context.id, event.fields.count) : action;
}

function onConnectionEvent(context) {
    const i = event.kind === UPSTREAM_DATA ? 1 : 0, onData = i ? on.proxy_on_upstream_data : on.proxy_on_downstream_data;
    let action;
    if (event.kind === CONNECTION) {
        context.lanes = [{count: 0, isLast: 0}, {count: 0, isLast: 0}];
        context.present = 3 * BODY_BIT;
        action = on.proxy_on_new_connection ? on.proxy_on_new_connection(context.id) : 0;
    } else {
        context.bodies[i].append(eventBytes, event.body.at, event.body.n);
        context.lanes[i].count += event.body.n;
        context.lanes[i].isLast = event.number;
        action = onData ? onData(context.id, context.bodies[i].n, event.number) : 0;
    }
    if (action === 0)
        context.resumed |= 1 << i;
    context.touch();
    return action;
}

function onEnd(context) {
    const LOCAL = 1, REMOTE = 2;
    if (context.lanes && on.proxy_on_downstream_connection_close)
        on.proxy_on_downstream_connection_close(context.id, context.lanes[0].isLast ? REMOTE : LOCAL);
    if (context.lanes && on.proxy_on_upstream_connection_close)
        on.proxy_on_upstream_connection_close(context.id, context.lanes[1].isLast ? REMOTE : LOCAL);
    context.isEnding = true;
    if ((!on.proxy_on_done || on.proxy_on_done(context.id)) && context.isEnding)
        finish(context); /* unless the module has already called proxy_done */
}

function onContextEvent() {
    let context = contexts.get(event.context), kind = event.kind, action;
    const isNew = context === null;
    if (isNew && kind === END)
        return;
    if (isNew) {
        context = spare.pop() || new Context();
        context.id = event.context;
        contexts.add(context);
    }
    if (event.moreFields.count > 0)
        event.moreFields.into(isNew ? context.attributes : context.later);
    current = context;
    if (isNew && on.proxy_on_context_create)
        createContext(context.id);
    current = context;
    if (kind === END) {
        onEnd(context);
        return;
    }
    if (kind === REQUEST_HEADERS || kind === RESPONSE_HEADERS) {
        const direction = kind === RESPONSE_HEADERS ? 1 : 0;
        action = onHeaders(context, direction);
        if (event.number & UNANSWERED)
            return;
        if (event.number & WITH_BODY && action === 0 && !context.reply && !context.closed && !context.resumed) {
            action = onBody(context, direction, LAST);
            kind = direction ? RESPONSE_BODY : REQUEST_BODY;
        }
    } else if (kind === REQUEST_BODY || kind === RESPONSE_BODY) {
        action = onBody(context, kind === RESPONSE_BODY ? 1 : 0, event.number);
    } else if (kind === CONNECTION || kind === DOWNSTREAM_DATA || kind === UPSTREAM_DATA) {
        action = onConnectionEvent(context);
    }
    settle();
    command(ACTION, event.context, action, kind);
}

function dispatch() {
    current = root;
    if (event.context !== ROOT)
        lastWorker = event.context & 0xff000000;
    switch (event.kind) {
    case START:
        if (on === null)
            start();
        else
            announceQueues();
        settle();
        flushMetrics();
        command(STARTED, event.context, subscriptions());
        return;
    case QUEUE_KNOWN: /* also before the start */
        queueId(event.text.text());
        return;
    case QUEUE_ITEM:
        onQueueItem();
        break;
    case CALL_ENDED:
        onCallEnded();
        break;
    case STREAM_DATA:
        onStreamData();
        break;
    default:
        onContextEvent();
    }
    settle();
}

/* Handle events from `at` on, up to `end` or until there is much to send. If there are none, it is
 * the module's timer. Any exception ends the module. */
function handle(at, end) {
    writeAt = 0;
    try {
        if (at === end && on !== null && on.proxy_on_tick) {
            current = root;
            on.proxy_on_tick(ROOT);
            settle();
        }
        while (at < end && writeAt < OUTPUT_HIGH) {
            progressWords[SERIAL]++;
            at = readEvent(at);
            dispatch();
        }
        flushMetrics();
    } catch (e) {
        const why = e instanceof CallError ? 'it has accessed memory out of bounds' : String(e && e.message ? e.message : e).split(' (evaluating')[0];
        if (writeAt > commandBytes.length - 65536)
            writeAt = 0;
        flushPrinted(0);
        flushPrinted(1);
        command(FAILED, ROOT, 0, 0, Bytes.ofText(why.slice(0, 1000)));
    }
    progressWords[READ] = at;
    progressWords[WRITTEN] = writeAt;
}
