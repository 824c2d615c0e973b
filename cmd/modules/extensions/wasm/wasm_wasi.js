/* The part of WASI that the runtimes of Go, Rust and C++ need: clocks, random bytes, the environment,
 * and standard output and error, which go to the log. There are no files and no sockets.
 *
 * Source: https://github.com/WebAssembly/WASI, legacy/preview1. */

const WASI_BAD_FILE = 8, WASI_FAULT = 21, WASI_INVALID = 28, WASI_NO_SYSTEM_CALL = 52, WASI_UNSUPPORTED = 58;

let environment = []; /* "NAME=value\0" */

/* Runtimes print a line in pieces. These are the incomplete ones of standard output and error. */
const printed = [new Bytes(), new Bytes()];

function flushPrinted(i) {
    const n = printed[i].n;
    printed[i].clear();
    if (n > 0)
        log(i === 0 ? 2 : 4, printed[i].data, 0, n);
}

function print(i, at, n) {
    checkRange(at, n);
    for (const end = at + n; at < end; at++) {
        if (heap[at] !== 10)
            printed[i].append(heap, at, 1);
        if (heap[at] === 10 || printed[i].n === LOG_LINE_MAX)
            flushPrinted(i);
    }
    return n;
}

function isStandardFile(file) {
    return file >= 0 && file <= 2;
}

/* Any other function of a file fails: the standard ones do not support it, and no other is open. Go
 * and wasi-libc look for opened directories until they get this error. */
function withoutFiles(name) {
    if (name.startsWith('fd_prestat_') || name.startsWith('path_') || name.startsWith('sock_'))
        return () => WASI_BAD_FILE;
    return name.startsWith('fd_') ? (file) => (isStandardFile(file) ? WASI_NO_SYSTEM_CALL : WASI_BAD_FILE) : () => WASI_NO_SYSTEM_CALL;
}

const wasi = {
    fd_write(file, at, count, writtenAt) {
        let written = 0;
        if (file !== 1 && file !== 2)
            return WASI_BAD_FILE;
        checkRange(at, 8 * count);
        for (let i = 0; i < count; i++)
            written += print(file - 1, wordAt(heap, at + 8 * i), wordAt(heap, at + 8 * i + 4));
        return setWord(writtenAt, written);
    },
    fd_read: (file, _at, _count, readAt) => (file === 0 ? setWord(readAt, 0) : WASI_BAD_FILE),
    fd_close: (file) => (isStandardFile(file) ? 0 : WASI_BAD_FILE),
    fd_fdstat_get(file, at) {
        const CHARACTER_DEVICE = 2n, MAY_READ = 2n, MAY_WRITE = 64n;
        if (!isStandardFile(file))
            return WASI_BAD_FILE;
        setLong(at, CHARACTER_DEVICE);
        setLong(at + 8, file === 0 ? MAY_READ : MAY_WRITE);
        return setLong(at + 16, 0n);
    },
    fd_fdstat_set_flags: (file) => (isStandardFile(file) ? 0 : WASI_BAD_FILE),

    clock_time_get: (clock, _precision, to) => (clock >>> 0 > 1 ? WASI_UNSUPPORTED : setLong(to, now())),
    clock_res_get: (clock, to) => (clock >>> 0 > 1 ? WASI_UNSUPPORTED : setLong(to, 1000000n)),
    sched_yield: () => 0,
    /* Waiting would stall all requests, so every subscription is reported at once. A runtime that
     * sleeps asks again until its time has come, within the limit of CPU time. */
    poll_oneoff(from, to, count, countAt) {
        const SUBSCRIPTION_BYTES = 48, EVENT_BYTES = 32;
        if (count <= 0)
            return WASI_INVALID;
        checkRange(from, count * SUBSCRIPTION_BYTES);
        checkRange(to, count * EVENT_BYTES);
        for (let i = 0; i < count; i++, from += SUBSCRIPTION_BYTES, to += EVENT_BYTES) {
            const userData = heapWords.getBigUint64(from, true), type = heap[from + 8];
            heap.fill(0, to, to + EVENT_BYTES);
            setLong(to, userData);
            heap[to + 10] = type;
        }
        return setWord(countAt, count);
    },

    random_get(at, n) {
        checkRange(at, n);
        for (let done = 0; done < n;) {
            const got = native(NATIVE_RANDOM, Math.min(n - done, 65536));
            if (got < 0)
                return WASI_NO_SYSTEM_CALL;
            copy(heap, at + done, scratchBytes, SCRATCH_HALF, got);
            done += got;
        }
        return 0;
    },

    environ_sizes_get(countAt, sizeAt) {
        setWord(countAt, environment.length);
        return setWord(sizeAt, environment.reduce((sum, b) => sum + b.n, 0));
    },
    environ_get(listAt, at) {
        for (const b of environment) {
            checkRange(at, b.n);
            setWord(listAt, at);
            copy(heap, at, b.data, 0, b.n);
            listAt += 4;
            at += b.n;
        }
        return 0;
    },
    args_sizes_get(countAt, sizeAt) {
        setWord(countAt, 0);
        return setWord(sizeAt, 0);
    },
    args_get: () => 0,
    proc_exit(status) {
        throw new Error('it has ended itself with exit code ' + status);
    },
};
