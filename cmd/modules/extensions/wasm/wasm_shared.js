/* What belongs to a module and to no request: shared data, queues, metrics and foreign functions. */

/* Limit (Wasm): Size of the shared data and queued items of a module.
 * If exceeded: `INTERNAL_FAILURE`. */
const SHARED_BYTES_MAX = 64 << 20;
const ITEM_BYTES = 128;            /* counted for each key and item, besides its own */
/* Limit (Wasm): Queues of a module. An item may have QUEUE_ITEM_BYTES.
 * If exceeded: `INTERNAL_FAILURE`, or `BAD_ARGUMENT` for an item. */
const QUEUES_MAX = 1000, QUEUE_NAME_MAX = 1024, QUEUE_ITEM_BYTES = 1 << 20;
const COUNTER = 0, GAUGE = 1, HISTOGRAM = 2;
/* Increases add up over modules and their restarts, as in Envoy. */
const METRIC_VALUE = 1, METRIC_INCREASE = 2;
const NATIVE_RANDOM = 0, FOREIGN_FUNCTIONS = new Map([['compress', 1], ['uncompress', 2]]);

const shared = new Map();
let sharedBytes = 0;

/* Returns false, and counts nothing, if there is no room. */
function reserve(n) {
    if (sharedBytes + n > SHARED_BYTES_MAX)
        return false;
    sharedBytes += n;
    return true;
}

/* ---- queues ---- */

/* A queue's items are in the module that has registered it. For another module's queue, `items` is
 * null, and the agent carries each item there (cmd/modules/extensions/proxy/wasm_queue.h). */
const queues = [], queueIds = new Map();
const readyQueues = []; /* an id for each item that the module has not heard of */

function queueId(name) {
    if (!queueIds.has(name))
        queueIds.set(name, queues.push({name: Bytes.ofText(name), items: null}));
    return queueIds.get(name);
}

function queueOf(id) {
    if (!queues[id - 1])
        throw notFound;
    return queues[id - 1];
}

function enqueue(id, item) {
    if (!reserve(item.n + ITEM_BYTES))
        return INTERNAL_FAILURE;
    queueOf(id).items.push(item);
    readyQueues.push(id);
    return OK;
}

function onQueueItem() {
    const id = queueId(event.text.text());
    if (queueOf(id).items && enqueue(id, event.body.copy()) !== OK)
        command(LOG, ROOT, 3, 0, Bytes.ofText('its queues are full, so an item from another module is dropped'));
}

function announceQueues() {
    for (const queue of queues) {
        if (queue.items)
            command(QUEUE, ROOT, 0, 0, queue.name);
    }
}

/* ---- metrics ---- */

const metrics = [], metricIds = new Map(), dirtyMetrics = [];

function metricOf(id) {
    if (!metrics[id - 1])
        throw notFound;
    return metrics[id - 1];
}

function setMetric(m, value) {
    m.value = BigInt.asUintN(64, value);
    if (!m.isDirty)
        dirtyMetrics.push(m);
    m.isDirty = true;
    return OK;
}

function flushMetrics() {
    while (dirtyMetrics.length > 0) {
        const m = dirtyMetrics.pop();
        m.isDirty = false;
        if (m.type === GAUGE)
            command(METRIC, ROOT, METRIC_VALUE, 0, m.name, NONE, NONE, NONE, m.value);
        else
            command(METRIC, ROOT, METRIC_INCREASE, 0, m.name, NONE, NONE, NONE, BigInt.asUintN(64, m.value - m.sent));
        if (m.type === HISTOGRAM)
            command(METRIC, ROOT, METRIC_INCREASE, 0, m.countName, NONE, NONE, NONE, BigInt(m.count));
        m.sent = m.value;
        m.count = 0;
    }
}

/* ---- native functions, whose argument is the first half of `scratch` and whose result the second ---- */

const scratchBytes = new Uint8Array(scratch), SCRATCH_HALF = scratchBytes.length / 2;

Object.assign(host, {
    proxy_get_shared_data(at, n, dataAt, sizeAt, casAt) {
        const found = shared.get(getText(at, n));
        if (found === undefined)
            return NOT_FOUND;
        setWord(casAt, found.cas);
        return giveBytes(found.value, dataAt, sizeAt);
    },
    proxy_set_shared_data(at, n, valueAt, valueSize, cas) {
        const key = getText(at, n), value = getBytes(valueAt, valueSize), found = shared.get(key);
        if (cas !== 0 && found !== undefined && found.cas !== cas >>> 0)
            return CAS_MISMATCH;
        if (!reserve(found ? value.n - found.value.n : n + value.n + ITEM_BYTES))
            return INTERNAL_FAILURE;
        shared.set(key, {value, cas: found === undefined ? 1 : (found.cas + 1) >>> 0 || 1});
        return OK;
    },

    proxy_register_shared_queue(at, n, idAt) {
        const name = getText(at, n);
        if (n > QUEUE_NAME_MAX || (queues.length >= QUEUES_MAX && !queueIds.has(name)))
            return INTERNAL_FAILURE;
        const id = queueId(name), queue = queueOf(id);
        if (!queue.items) {
            queue.items = [];
            command(QUEUE, ROOT, 0, 0, queue.name);
        }
        return setWord(idAt, id);
    },
    /* Documents cannot name a VM, so only the name of the queue counts. */
    proxy_resolve_shared_queue(_vmAt, _vmSize, at, n, idAt) {
        const id = queueIds.get(getText(at, n));
        return id === undefined ? NOT_FOUND : setWord(idAt, id);
    },
    proxy_enqueue_shared_queue(id, at, n) {
        const queue = queueOf(id), item = getBytes(at, n);
        if (n > QUEUE_ITEM_BYTES)
            return BAD_ARGUMENT;
        if (queue.items)
            return enqueue(id, item);
        command(ENQUEUE, ROOT, 0, 0, queue.name, item);
        return OK;
    },
    proxy_dequeue_shared_queue(id, dataAt, sizeAt) {
        const items = queueOf(id).items;
        if (!items || items.length === 0)
            return IS_EMPTY;
        giveBytes(items[0], dataAt, sizeAt);
        sharedBytes -= items.shift().n + ITEM_BYTES;
        return OK;
    },

    proxy_define_metric(type, at, n, idAt) {
        const name = getText(at, n);
        if (type < COUNTER || type > HISTOGRAM)
            return BAD_ARGUMENT;
        if (!metricIds.has(name)) {
            const m = {type, name: Bytes.ofText(type === HISTOGRAM ? name + '_sum' : name), countName: Bytes.ofText(name + '_count'),
                       value: 0n, sent: 0n, count: 0, isDirty: false};
            metricIds.set(name, metrics.push(m));
            setMetric(m, 0n);
        }
        return setWord(idAt, metricIds.get(name));
    },
    proxy_record_metric(id, value) {
        const m = metricOf(id);
        m.count++;
        return setMetric(m, m.type === GAUGE ? value : m.value + value);
    },
    proxy_increment_metric(id, delta) {
        const m = metricOf(id);
        return m.type === HISTOGRAM || (m.type === COUNTER && delta < 0n) ? BAD_ARGUMENT : setMetric(m, m.value + delta);
    },
    proxy_get_metric(id, to) {
        const m = metricOf(id);
        return m.type === HISTOGRAM ? BAD_ARGUMENT : setLong(to, m.value);
    },

    proxy_call_foreign_function(nameAt, nameSize, at, n, dataAt, sizeAt) {
        const which = FOREIGN_FUNCTIONS.get(getText(nameAt, nameSize));
        checkRange(at, n);
        if (which === undefined)
            return NOT_FOUND;
        if (n > SCRATCH_HALF)
            return BAD_ARGUMENT;
        copy(scratchBytes, 0, heap, at, n);
        const size = native(which, n);
        return size < 0 ? SERIALIZATION_FAILURE : give(scratchBytes, SCRATCH_HALF, size, dataAt, sizeAt);
    },
});
