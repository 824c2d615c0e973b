/* A WebAssembly module's calls of proxy-wasm and WASI, through the real engine and its scripts into
 * the proxy. The steps and checks are those of wasm_proxy.h. The second step and those after it
 * describe the module, which is assembled from them:
 *
 *     on CALLBACK FUNCTION ARGUMENT ...   proxy_on_CALLBACK calls this function
 *     on CALLBACK return N                it returns N
 *
 * An argument is =NUMBER, or else stands for an address and a size: of a list {NAME=VALUE,..., or
 * of the text itself. Missing ones are an address for results. The step "tick" is the timer.
 *
 * The scripts write only valid commands, and fail only with their own messages, not with an
 * exception of JavaScript. They have no instrumentation, so only their commands guide the fuzzer.
 */
#include "test/fuzz/isolation.h"

#include <dlfcn.h>
#include <sys/mman.h>

#include "cmd/modules/extensions/wasm/wasm_engine.h"
#include "test/fuzz/wasm_module.h"
#include "test/fuzz/wasm_proxy.h"

static struct wasm_engine engine;
static bool is_running;
static void *buffers[3]; /* of the engine */
static size_t buffer_count;
static void *library;

__typeof__(mmap) __real_mmap, __wrap_mmap;
__typeof__(dlopen) __real_dlopen, __wrap_dlopen;
const char *__asan_default_options(void);
const char *__lsan_default_suppressions(void);

/* The garbage collector looks for references on the real stack only, and LeakSanitizer crashes on
 * the thread-local storage of a library that is loaded late. */
const char *__asan_default_options(void)
{
    return "detect_stack_use_after_return=0:intercept_tls_get_addr=0";
}

/* The library keeps pointers in memory that the sanitizer does not search. */
const char *__lsan_default_suppressions(void)
{
    return "leak:libjavascriptcore";
}

/* A module's process never closes its engine, so these two note what close_engine() needs. */
void *__wrap_mmap(void *at, size_t size, int protection, int flags, int fd, off_t offset)
{
    void *p = __real_mmap(at, size, protection, flags, fd, offset);

    if (size == WASM_BUFFER_BYTES && buffer_count < COUNT(buffers))
        buffers[buffer_count++] = p;
    return p;
}

void *__wrap_dlopen(const char *name, int flags)
{
    return library = __real_dlopen(name, flags);
}

static void close_engine(void)
{
    if (engine.context)
        ((void (*)(const void *))dlsym(library, "JSGlobalContextRelease"))(engine.context);
    while (buffer_count > 0)
        munmap(buffers[--buffer_count], WASM_BUFFER_BYTES);
    engine = (struct wasm_engine){0};
}

/* Without an event, the timer runs. */
static void run_module(size_t event_bytes)
{
    struct str commands;
    struct wasm_frame f;

    CHECK(wasm_engine_handle(&engine, 0, event_bytes));
    CHECK(engine.progress.read == event_bytes && engine.progress.written <= WASM_BUFFER_BYTES);
    commands = (struct str){engine.output, engine.progress.written};
    remote_send(&rig.module, commands);
    while (commands.n > 0) {
        CHECK(wasm_read_frame(fuzz_bytes(&commands, wasm_frame_bytes(commands)), &f));
        CHECK(f.kind >= WASM_STARTED && f.kind <= WASM_ENQUEUE);
        is_running &= f.kind != WASM_FAILED;
        if (f.kind == WASM_FAILED && !str_starts(f.text, STR("it ")) &&
            !str_starts(f.text, STR("its ")))
            fail_msg("%.*s", STR_ARG(f.text));
    }
}

static void on_event(const struct wasm_frame *f, struct str bytes)
{
    CHECK_INT(wasm_frame_size(f), bytes.n);
    if (!is_running)
        return;
    memcpy(engine.input, bytes.p, bytes.n);
    run_module(bytes.n);
}

/* The first use also opens what the library keeps open. ThreadSanitizer stops at its threads. */
static bool has_engine(void)
{
#ifndef __SANITIZE_THREAD__
    static bool is_known;
    struct err err;

    if (!is_known && wasm_engine_open(&engine, STR("none"), &err)) {
        fprintf(stderr, "skipped: %s\n", err.text);
        CHECK(err.code == ERR_MISSING && !test_is_ci());
    }
    is_known = true;
    close_engine();
#endif
    return library != NULL;
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    struct str step = STR_NONE;
    struct module module;

    if (!has_engine())
        return 0;
    rig_open(data, size);
    module_init(&module);
    while (steps_next(&rig.steps, &step) && step_is(&step, "on"))
        module_add_call(&module, step);
    CHECK_INT(wasm_engine_open(&engine, module_assemble(&module), &(struct err){0}), 0);
    is_running = true;
    rig_pass(1);
    do {
        if (is_running && step_is(&step, "tick"))
            run_module(0);
        rig_step(step);
    } while (steps_next(&rig.steps, &step));
    rig_close();
    close_engine();
    module_done(&module);
    return 0;
}
