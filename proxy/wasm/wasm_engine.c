#include "proxy/wasm/wasm_engine.h"

#include <dlfcn.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/random.h>

/* The text of wasm_abi.js, with a NUL behind. */
__asm__(".section .rodata\n"
        ".global wasm_abi_text\n"
        "wasm_abi_text:\n"
        ".incbin \"proxy/wasm/wasm_abi.js\"\n"
        ".byte 0\n"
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
    void *(*JSObjectGetTypedArrayBytesPtr)(js context, js array, js *exception);
    size_t (*JSObjectGetTypedArrayByteLength)(js context, js array, js *exception);
    js (*JSValueMakeNumber)(js context, double number);
    js (*JSValueMakeUndefined)(js context);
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
    FUNCTION(JSObjectGetTypedArrayBytesPtr),
    FUNCTION(JSObjectGetTypedArrayByteLength),
    FUNCTION(JSValueMakeNumber),
    FUNCTION(JSValueMakeUndefined),
    FUNCTION(JSValueToNumber),
    FUNCTION(JSValueToStringCopy),
    FUNCTION(JSValueProtect),
};

static struct jsc jsc; /* a library is loaded once */

static int load(struct err *err)
{
    void *library = dlopen("libjavascriptcoregtk-4.1.so.0", RTLD_NOW | RTLD_LOCAL);
    char why[256] = "";

    if (!library) { /* RHEL 8 and 9 and Ubuntu 20.04 have the same engine under this name */
        str_fit(why, sizeof(why), str_from(dlerror()));
        library = dlopen("libjavascriptcoregtk-4.0.so.18", RTLD_NOW | RTLD_LOCAL);
    }
    if (!library)
        return err_set(err, ERR_MISSING,
                       "WebAssembly needs the package libjavascriptcoregtk-4.1-0 on this host, or "
                       "webkit2gtk3-jsc on RHEL: %s",
                       why);
    for (size_t i = 0; i < COUNT(functions); i++) {
        void *f = dlsym(library, functions[i].name);

        if (!f)
            return err_set(err, ERR_UNSUPPORTED,
                           "the library libjavascriptcoregtk of this host has no %s",
                           functions[i].name);
        memcpy((char *)&jsc + functions[i].at, &f, sizeof(f));
    }
    return 0;
}

/* Fills an array with random bytes: the engine has none that are fit for keys. */
static js fill_random(js context, js function, js this, size_t count, const js arguments[],
                      js *exception)
{
    char *p =
        count > 0 ? jsc.JSObjectGetTypedArrayBytesPtr(context, arguments[0], exception) : NULL;
    size_t n = p ? jsc.JSObjectGetTypedArrayByteLength(context, arguments[0], exception) : 0;

    (void)function;
    (void)this;
    while (n > 0) {
        ssize_t got = getrandom(p, n, 0);

        if (got > 0) {
            p += got;
            n -= (size_t)got;
        }
    }
    return jsc.JSValueMakeUndefined(context);
}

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

int wasm_engine_open(struct wasm_engine *e, struct str code, struct err *err)
{
    js context, script, factory, arguments[4], exception = NULL;

    e->input = new_buffer();
    e->output = new_buffer();
    if (!e->input || !e->output)
        return err_errno(err, ERR_LIMIT, "no memory for extensions");
    if (load(err))
        return -1;
    context = jsc.JSGlobalContextCreate(NULL);
    script = jsc.JSStringCreateWithUTF8CString(wasm_abi_text);
    factory = jsc.JSEvaluateScript(context, script, NULL, NULL, 1, &exception);
    jsc.JSStringRelease(script);
    if (!factory)
        return report_exception(context, exception, err);
    arguments[0] = jsc.JSObjectMakeArrayBufferWithBytesNoCopy(context, e->input, WASM_BUFFER_BYTES,
                                                              keep_buffer, NULL, &exception);
    arguments[1] = jsc.JSObjectMakeArrayBufferWithBytesNoCopy(context, e->output, WASM_BUFFER_BYTES,
                                                              keep_buffer, NULL, &exception);
    /* The library takes a mutable pointer, but does not write through it. */
    arguments[2] = jsc.JSObjectMakeArrayBufferWithBytesNoCopy(
        context, (void *)(uintptr_t)code.p, code.n, keep_buffer, NULL, &exception);
    arguments[3] = jsc.JSObjectMakeFunctionWithCallback(context, NULL, fill_random);
    if (exception)
        return report_exception(context, exception, err);
    e->handle =
        jsc.JSObjectCallAsFunction(context, factory, NULL, COUNT(arguments), arguments, &exception);
    if (!e->handle || exception)
        return report_exception(context, exception, err);
    jsc.JSValueProtect(context, e->handle);
    e->library = &jsc;
    e->context = context;
    return 0;
}

long wasm_engine_handle(const struct wasm_engine *e, long at)
{
    js argument = e->library->JSValueMakeNumber(e->context, (double)at), exception = NULL;
    js result =
        e->library->JSObjectCallAsFunction(e->context, e->handle, NULL, 1, &argument, &exception);

    /* wasm_abi.js catches all exceptions except exhaustion of the stack or the memory. */
    return result && !exception ? (long)e->library->JSValueToNumber(e->context, result, NULL) : -1;
}
