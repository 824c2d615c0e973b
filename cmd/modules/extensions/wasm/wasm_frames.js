/* Bytes, lists of fields, and the frames of wasm_message.h, whose numbers these are.
 *
 * wasm_engine.c joins the scripts of this folder into one function, whose parameters are `input`,
 * `output`, `scratch`, `progress`, `code` and `native` (wasm_engine.h).
 *
 * A request allocates almost nothing: headers stay in their encoded form, in buffers that are used
 * again. That keeps the garbage collector idle and the process small. */

const START = 1, REQUEST_HEADERS = 2, REQUEST_BODY = 3, RESPONSE_HEADERS = 4, RESPONSE_BODY = 5,
      CALL_ENDED = 6, END = 7, CONNECTION = 8, DOWNSTREAM_DATA = 9, UPSTREAM_DATA = 10,
      STREAM_DATA = 11, QUEUE_KNOWN = 12, QUEUE_ITEM = 13;
const STARTED = 1, FAILED = 2, ACTION = 3, CONTINUE = 4, CLOSE = 5, REPLY = 6, HEADERS = 7, BODY = 8,
      LOG = 9, CALL = 10, METRIC = 11, TICK = 12, PASS = 13, PROPERTY = 14, STREAM = 15,
      STREAM_SEND = 16, STREAM_CANCEL = 17, QUEUE = 18, ENQUEUE = 19;
const LAST = 1, TRAILERS = 2, WITH_BODY = 4, UNANSWERED = 8;
const ROOT = 1;
const FRAME_MAX = 4 << 20;

/* ---- bytes ---- */

const EMPTY = new Uint8Array(0);

function copy(to, at, from, start, n) {
    if (n > 256) { /* a view is garbage, but a loop is slow */
        to.set(from.subarray(start, start + n), at);
        return;
    }
    for (let i = 0; i < n; i++)
        to[at + i] = from[start + i];
}

function wordAt(data, at) {
    return data[at] | data[at + 1] << 8 | data[at + 2] << 16 | data[at + 3] << 24;
}

function putWord(data, at, v) {
    data[at] = v;
    data[at + 1] = v >> 8;
    data[at + 2] = v >> 16;
    data[at + 3] = v >> 24;
}

function lower(c) {
    return c >= 65 && c <= 90 ? c + 32 : c;
}

/* A string has one character for each byte. */
function textAt(data, start, n) {
    const PIECE = 8192; /* the arguments of a call are bounded */
    let text = '';
    for (let i = 0; i < n; i += PIECE)
        text += String.fromCharCode.apply(null, data.subarray(start + i, start + Math.min(i + PIECE, n)));
    return text;
}

/* A buffer that grows. As a list of fields it has `count` times a name and a value, each behind its
 * length; a field is addressed by its offset. */
class Bytes {
    constructor() {
        this.data = EMPTY;
        this.n = 0;
        this.count = 0;
    }
    static of(data, start, n) {
        return new Bytes().append(data, start, n);
    }
    static ofText(text) {
        const b = new Bytes();
        b.resize(text.length);
        for (let i = 0; i < text.length; i++)
            b.data[i] = text.charCodeAt(i);
        return b;
    }
    text() {
        return textAt(this.data, 0, this.n);
    }
    resize(n) {
        if (n > this.data.length) {
            const old = this.data;
            this.data = new Uint8Array(Math.max(n, 2 * old.length));
            copy(this.data, 0, old, 0, this.n);
        }
        this.n = n;
    }
    clear() {
        this.n = this.count = 0;
        return this;
    }
    /* Clear it, and give up memory that few requests need. */
    shrink() {
        if (this.clear().data.length > 8192)
            this.data = EMPTY;
    }
    append(data, start, n) {
        this.resize(this.n + n);
        copy(this.data, this.n - n, data, start, n);
        return this;
    }
    /* Replace `size` bytes at `at` by `n` others. */
    splice(at, size, data, start, n) {
        const end = this.n;
        this.resize(end - size + n);
        this.data.copyWithin(at + n, at + size, end);
        copy(this.data, at, data, start, n);
    }

    nameSize(field) {
        return wordAt(this.data, field);
    }
    valueAt(field) {
        return field + 8 + this.nameSize(field);
    }
    valueSize(field) {
        return wordAt(this.data, this.valueAt(field) - 4);
    }
    next(field) {
        return this.valueAt(field) + this.valueSize(field);
    }
    /* Return the first field from `field` on with this name in any case, or -1. */
    find(field, name, start, n) {
        for (; field < this.n; field = this.next(field)) {
            let i = 0;
            if (this.nameSize(field) !== n)
                continue;
            while (i < n && lower(this.data[field + 4 + i]) === lower(name[start + i]))
                i++;
            if (i === n)
                return field;
        }
        return -1;
    }
    add(name, nameAt, nameSize, value, valueAt, valueSize) {
        const field = this.n;
        this.resize(field + 8 + nameSize + valueSize);
        putWord(this.data, field, nameSize);
        for (let i = 0; i < nameSize; i++)
            this.data[field + 4 + i] = lower(name[nameAt + i]);
        putWord(this.data, field + 4 + nameSize, valueSize);
        copy(this.data, field + 8 + nameSize, value, valueAt, valueSize);
        this.count++;
    }
    setValue(field, value, start, n) {
        this.splice(this.valueAt(field), this.valueSize(field), value, start, n);
        putWord(this.data, this.valueAt(field) - 4, n);
    }
    /* Remove all fields from `field` on that have this name. */
    remove(field, name, start, n) {
        while ((field = this.find(field, name, start, n)) >= 0) {
            this.splice(field, this.next(field) - field, EMPTY, 0, 0);
            this.count--;
        }
    }
    addText(name, value) {
        this.add(Bytes.ofText(name).data, 0, name.length, Bytes.ofText(value).data, 0, value.length);
    }
    /* Return the value of a field as a string, or undefined. */
    get(name) {
        const field = this.find(0, Bytes.ofText(name).data, 0, name.length);
        return field < 0 ? undefined : textAt(this.data, this.valueAt(field), this.valueSize(field));
    }
}

const NONE = new Bytes();

/* ---- events ---- */

const eventBytes = new Uint8Array(input);

/* A part of the current event, which is copied only if it is needed. */
class Part {
    constructor() {
        this.at = this.n = this.count = 0;
    }
    readBytes(at) {
        this.at = at + 4;
        this.n = wordAt(eventBytes, at);
        return this.at + this.n;
    }
    /* The last list of a frame is given its `end`, which saves the walk. */
    readFields(at, end) {
        this.count = wordAt(eventBytes, at);
        this.at = at += 4;
        for (let i = 0; end === 0 && i < 2 * this.count; i++)
            at += 4 + wordAt(eventBytes, at);
        this.n = (end || at) - this.at;
        return at;
    }
    into(b) {
        b.clear().append(eventBytes, this.at, this.n).count = this.count;
        return b;
    }
    copy() {
        return this.into(new Bytes());
    }
    text() {
        return textAt(eventBytes, this.at, this.n);
    }
}

const event = {
    kind: 0, context: 0, number: 0, more: 0, value: 0,
    text: new Part(), body: new Part(), fields: new Part(), moreFields: new Part(),
};

/* Read the frame at `at`, whose length the process has checked, and return its end. */
function readEvent(at) {
    const end = at + wordAt(eventBytes, at);
    event.kind = wordAt(eventBytes, at + 4);
    event.context = wordAt(eventBytes, at + 8);
    event.number = wordAt(eventBytes, at + 12);
    event.more = wordAt(eventBytes, at + 16);
    event.value = wordAt(eventBytes, at + 20);
    event.moreFields.readFields(event.fields.readFields(event.body.readBytes(event.text.readBytes(at + 28)), 0), end);
    return end;
}

/* ---- commands ---- */

const commandBytes = new Uint8Array(output), commandWords = new DataView(output);
let writeAt = 0;

function writePart(at, word, b) {
    putWord(commandBytes, at, word);
    copy(commandBytes, at + 4, b.data, 0, b.n);
    return at + 4 + b.n;
}

/* All arguments from `text` to `moreFields` are Bytes, and `value` is a BigInt. */
function command(kind, context, number, more = 0, text = NONE, body = NONE, fields = NONE, moreFields = NONE, value = 0n) {
    const size = 44 + text.n + body.n + fields.n + moreFields.n;
    if (size > FRAME_MAX || writeAt + size > commandBytes.length)
        throw new Error('its output for one event is too long');
    putWord(commandBytes, writeAt, size);
    putWord(commandBytes, writeAt + 4, kind);
    putWord(commandBytes, writeAt + 8, context);
    putWord(commandBytes, writeAt + 12, number);
    putWord(commandBytes, writeAt + 16, more);
    commandWords.setBigUint64(writeAt + 20, value, true);
    writeAt = writePart(writeAt + 28, text.n, text);
    writeAt = writePart(writeAt, body.n, body);
    writeAt = writePart(writeAt, fields.count, fields);
    writeAt = writePart(writeAt, moreFields.count, moreFields);
}
