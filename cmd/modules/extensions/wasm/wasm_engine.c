#include "cmd/modules/extensions/wasm/wasm_engine.h"

#include <dlfcn.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/random.h>
#include <zlib.h>

/* The scripts as the body of one function, with a NUL behind. */
__asm__(".section .rodata\n"
        ".global wasm_abi_text\n"
        "wasm_abi_text:\n"
        ".ascii \"(function (input, output, scratch, progress, code, native) {'use strict';\"\n"
        ".ascii \"if (typeof WebAssembly !== 'object') throw 'it has no WebAssembly';\"\n"
        ".incbin \"cmd/modules/extensions/wasm/wasm_frames.js\"\n"
        ".incbin \"cmd/modules/extensions/wasm/wasm_abi.js\"\n"
        ".incbin \"cmd/modules/extensions/wasm/wasm_calls.js\"\n"
        ".incbin \"cmd/modules/extensions/wasm/wasm_shared.js\"\n"
        ".incbin \"cmd/modules/extensions/wasm/wasm_wasi.js\"\n"
        ".incbin \"cmd/modules/extensions/wasm/wasm_events.js\"\n"
        ".asciz \"return handle;})\"\n"
        ".previous\n");
extern const char wasm_abi_text[];

void wasm_engine_version(uint8_t out[HASH_BYTES])
{
    hash_sha256(str_from(wasm_abi_text), out);
}

/* The part of <JavaScriptCore/JavaScript.h> that is used. All types except numbers are opaque
 * pointers. */
typedef const void *js;
typedef js js_function(js context, js function, js this, size_t count, const js arguments[],
                       js *exception);

struct jsc {
    js (*JSGlobalContextCreate)(js class);
    js (*JSStringCreateWithUTF8CString)(const char *text);
    void (*JSStringRelease)(js string);
    size_t (*JSStringGetUTF8CString)(js string, char *to, size_t size);
    js (*JSEvaluateScript)(js context, js script, js this, js url, int line, js *exception);
    js (*JSObjectMakeArrayBufferWithBytesNoCopy)(js context, void *bytes, size_t size,
                                                 void (*free_fn)(void *bytes, void *arg), void *arg,
                                                 js *exception);
    js (*JSObjectMakeFunctionWithCallback)(js context, js name, js_function *f);
    js (*JSObjectCallAsFunction)(js context, js function, js this, size_t count,
                                 const js arguments[], js *exception);
    js (*JSValueMakeNumber)(js context, double number);
    double (*JSValueToNumber)(js context, js value, js *exception);
    js (*JSValueToStringCopy)(js context, js value, js *exception);
    void (*JSValueProtect)(js context, js value);
};

#define FUNCTION(name) {#name, offsetof(struct jsc, name)}

static const struct {
    const char *name;
    size_t at;
} functions[] = {
    FUNCTION(JSGlobalContextCreate),
    FUNCTION(JSStringCreateWithUTF8CString),
    FUNCTION(JSStringRelease),
    FUNCTION(JSStringGetUTF8CString),
    FUNCTION(JSEvaluateScript),
    FUNCTION(JSObjectMakeArrayBufferWithBytesNoCopy),
    FUNCTION(JSObjectMakeFunctionWithCallback),
    FUNCTION(JSObjectCallAsFunction),
    FUNCTION(JSValueMakeNumber),
    FUNCTION(JSValueToNumber),
    FUNCTION(JSValueToStringCopy),
    FUNCTION(JSValueProtect),
};

static struct jsc jsc; /* a library is loaded once */

/* The library sizes its heap and its pools of threads for a browser. It reads these variables when
 * it starts, and ignores those that its version lacks. */
static void set_options(void)
{
    static const char *const options[][2] = {
        /* Collect after each megabyte. Otherwise the heap grows with the host's memory. */
        {"JSC_gcMaxHeapSize", "1048576"},
        {"JSC_forceRAMSize", "16777216"},
        {"JSC_useConcurrentGC", "0"},
        {"JSC_numberOfGCMarkers", "1"},
        {"JSC_numberOfDFGCompilerThreads", "1"},
        {"JSC_numberOfWasmCompilerThreads", "1"},
        /* The last tiers of both compilers cost 5 MB, and gain little on short callbacks. */
        {"JSC_useFTLJIT", "0"},
        {"JSC_useOMGJIT", "0"},
    };

    for (size_t i = 0; i < COUNT(options); i++)
        (void)setenv(options[i][0], options[i][1], 0); /* without it the process is larger */
}

/* The builds differ only in parts that are not used here. */
static int open_library(void **library, struct err *err)
{
    static const char *const names[] = {"libjavascriptcoregtk-4.1.so.0",
                                        "libjavascriptcoregtk-4.0.so.18",
                                        "libjavascriptcoregtk-6.0.so.1"};

    err_set(err, ERR_MISSING, "the library JavaScriptCore is not installed");
    for (size_t i = 0; i < COUNT(names); i++) {
        struct str why;

        *library = dlopen(names[i], RTLD_LAZY | RTLD_LOCAL);
        if (*library)
            return 0;
        why = str_from(dlerror());
        if (!str_starts(why, str_from(names[i]))) /* it is there, but broken */
            err_set(err, ERR_MISSING, "JavaScriptCore cannot be loaded: %.*s", STR_ARG(why));
    }
    return -1;
}

static int load(struct err *err)
{
    void *library;

    set_options();
    if (open_library(&library, err))
        return -1;
    for (size_t i = 0; i < COUNT(functions); i++) {
        void *f = dlsym(library, functions[i].name);

        if (!f)
            return err_set(err, ERR_UNSUPPORTED, "JavaScriptCore has no function %s",
                           functions[i].name);
        memcpy((char *)&jsc + functions[i].at, &f, sizeof(f));
    }
    return 0;
}

/* ---- what scripts cannot do ---- */

enum native { NATIVE_RANDOM, NATIVE_COMPRESS, NATIVE_UNCOMPRESS };

#define SCRATCH_HALF (WASM_BUFFER_BYTES >> 1)

static char *scratch; /* the argument of a native function, then its result */

/* Returns the size of the result, or -1. */
static long run_native(enum native which, size_t n)
{
    Bytef *from = (Bytef *)scratch, *to = from + SCRATCH_HALF;
    uLongf size = SCRATCH_HALF;
    int rc;

    if (which == NATIVE_RANDOM)
        return getrandom(to, n, 0);
    rc = which == NATIVE_COMPRESS ? compress(to, &size, from, n) : uncompress(to, &size, from, n);
    return rc == Z_OK ? (long)size : -1;
}

/* native(which, n) */
static js call_native(js context, js function, js this, size_t count, const js arguments[],
                      js *exception)
{
    double which = count == 2 ? jsc.JSValueToNumber(context, arguments[0], exception) : -1,
           n = count == 2 ? jsc.JSValueToNumber(context, arguments[1], exception) : -1;
    bool is_valid = which >= 0 && which <= (int)NATIVE_UNCOMPRESS && n >= 0 && n <= SCRATCH_HALF;

    (void)function;
    (void)this;
    return jsc.JSValueMakeNumber(context,
                                 is_valid ? (double)run_native((enum native)which, (size_t)n) : -1);
}

/* ---- the engine ---- */

static void keep_buffer(void *bytes, void *arg)
{
    (void)bytes; /* all buffers last as long as the process */
    (void)arg;
}

static int report_exception(js context, js exception, struct err *err)
{
    js text = exception ? jsc.JSValueToStringCopy(context, exception, NULL) : NULL;
    char why[256] = "";

    if (text) {
        (void)jsc.JSStringGetUTF8CString(text, why, sizeof(why)); /* what does not fit is cut */
        jsc.JSStringRelease(text);
    }
    return err_set(err, ERR_UNSUPPORTED, "JavaScriptCore cannot run extensions: %s", why);
}

static char *new_buffer(void)
{
    char *p = mmap(NULL, WASM_BUFFER_BYTES, PROT_READ | PROT_WRITE,
                   MAP_PRIVATE | MAP_ANONYMOUS | MAP_NORESERVE, -1, 0);

    return p == MAP_FAILED ? NULL : p;
}

/* The collector finds values on the stack, but AddressSanitizer keeps arrays elsewhere. */
static js protect(js context, js value)
{
    if (value)
        jsc.JSValueProtect(context, value);
    return value;
}

static js share(js context, const void *bytes, size_t n, js *exception)
{
    return protect(context,
                   jsc.JSObjectMakeArrayBufferWithBytesNoCopy(context, (void *)(uintptr_t)bytes, n,
                                                              keep_buffer, NULL, exception));
}

int wasm_engine_open(struct wasm_engine *e, struct str code, struct err *err)
{
    js context, script, factory, arguments[6], exception = NULL;

    e->input = new_buffer();
    e->output = new_buffer();
    scratch = new_buffer();
    if (!e->input || !e->output || !scratch)
        return err_errno(err, ERR_LIMIT, "no memory for extensions");
    if (load(err))
        return -1;
    context = jsc.JSGlobalContextCreate(NULL);
    script = jsc.JSStringCreateWithUTF8CString(wasm_abi_text);
    factory = jsc.JSEvaluateScript(context, script, NULL, NULL, 1, &exception);
    jsc.JSStringRelease(script);
    if (!factory)
        return report_exception(context, exception, err);
    arguments[0] = share(context, e->input, WASM_BUFFER_BYTES, &exception);
    arguments[1] = share(context, e->output, WASM_BUFFER_BYTES, &exception);
    arguments[2] = share(context, scratch, WASM_BUFFER_BYTES, &exception);
    arguments[3] = share(context, &e->progress, sizeof(e->progress), &exception);
    arguments[4] = share(context, code.p, code.n, &exception); /* it is not written */
    arguments[5] =
        protect(context, jsc.JSObjectMakeFunctionWithCallback(context, NULL, call_native));
    if (exception)
        return report_exception(context, exception, err);
    e->handle =
        jsc.JSObjectCallAsFunction(context, factory, NULL, COUNT(arguments), arguments, &exception);
    if (!e->handle || exception)
        return report_exception(context, exception, err);
    jsc.JSValueProtect(context, e->handle);
    e->context = context;
    return 0;
}

bool wasm_engine_handle(struct wasm_engine *e, size_t at, size_t end)
{
    const js arguments[] = {jsc.JSValueMakeNumber(e->context, (double)at),
                            jsc.JSValueMakeNumber(e->context, (double)end)};
    js exception = NULL;

    e->progress.serial++;
    /* The scripts catch all exceptions except exhaustion of the stack or the memory. */
    return jsc.JSObjectCallAsFunction(e->context, e->handle, NULL, COUNT(arguments), arguments,
                                      &exception) &&
           !exception;
}
