/* Assembles a WebAssembly module whose callbacks call the host with constant arguments; see
 * fuzz_wasm_calls.c. Callbacks can cause each other, so all return at once after MODULE_RUNS.
 *
 * Source: https://webassembly.github.io/spec/core/binary/ */
#pragma once

#include "test/fuzz/fuzz.h"

#include "mesh/base/buf.h"

#define MODULE_RUNS       40
#define MODULE_PAGES      128 /* of 64 KB */
#define MODULE_RESULTS_AT 16
#define MODULE_DATA_AT    1024
#define MODULE_HEAP_AT    (6 << 20) /* every allocation is here */
#define ARGUMENTS_MAX     12u

struct host_function {
    const char *name;
    unsigned count; /* of arguments */
    bool has_long;  /* the second has 64 bits */
};

static const struct host_function host_functions[] = {
    {"proxy_log", 3, false},
    {"proxy_get_log_level", 1, false},
    {"proxy_get_current_time_nanoseconds", 1, false},
    {"proxy_set_tick_period_milliseconds", 1, false},
    {"proxy_get_buffer_bytes", 5, false},
    {"proxy_set_buffer_bytes", 5, false},
    {"proxy_get_buffer_status", 3, false},
    {"proxy_get_header_map_size", 2, false},
    {"proxy_get_header_map_pairs", 3, false},
    {"proxy_set_header_map_pairs", 3, false},
    {"proxy_get_header_map_value", 5, false},
    {"proxy_add_header_map_value", 5, false},
    {"proxy_replace_header_map_value", 5, false},
    {"proxy_remove_header_map_value", 3, false},
    {"proxy_clear_route_cache", 0, false},
    {"proxy_continue_stream", 1, false},
    {"proxy_close_stream", 1, false},
    {"proxy_get_status", 3, false},
    {"proxy_send_local_response", 8, false},
    {"proxy_set_effective_context", 1, false},
    {"proxy_done", 0, false},
    {"proxy_get_property", 4, false},
    {"proxy_set_property", 4, false},
    {"proxy_http_call", 10, false},
    {"proxy_grpc_call", 12, false},
    {"proxy_grpc_stream", 9, false},
    {"proxy_grpc_send", 4, false},
    {"proxy_grpc_close", 1, false},
    {"proxy_grpc_cancel", 1, false},
    {"proxy_get_shared_data", 5, false},
    {"proxy_set_shared_data", 5, false},
    {"proxy_register_shared_queue", 3, false},
    {"proxy_resolve_shared_queue", 5, false},
    {"proxy_enqueue_shared_queue", 3, false},
    {"proxy_dequeue_shared_queue", 3, false},
    {"proxy_define_metric", 4, false},
    {"proxy_record_metric", 2, true},
    {"proxy_increment_metric", 2, true},
    {"proxy_get_metric", 2, false},
    {"proxy_call_foreign_function", 6, false},
    {"fd_write", 4, false},
    {"fd_read", 4, false},
    {"fd_close", 1, false},
    {"fd_fdstat_get", 2, false},
    {"fd_fdstat_set_flags", 1, false},
    {"clock_time_get", 3, true},
    {"clock_res_get", 2, false},
    {"sched_yield", 0, false},
    {"poll_oneoff", 4, false},
    {"random_get", 2, false},
    {"environ_sizes_get", 2, false},
    {"environ_get", 2, false},
    {"args_sizes_get", 2, false},
    {"args_get", 0, false},
    {"proc_exit", 1, false},
};

static const char *const callbacks[] = {"memory_allocate",
                                        "configure",
                                        "context_create",
                                        "tick",
                                        "queue_ready",
                                        "request_headers",
                                        "request_body",
                                        "request_trailers",
                                        "response_headers",
                                        "response_body",
                                        "response_trailers",
                                        "new_connection",
                                        "downstream_data",
                                        "upstream_data",
                                        "downstream_connection_close",
                                        "http_call_response",
                                        "grpc_receive_initial_metadata",
                                        "grpc_receive",
                                        "grpc_receive_trailing_metadata",
                                        "grpc_close",
                                        "done",
                                        "log",
                                        "delete"};

struct module {
    struct buf calls[COUNT(callbacks)]; /* instructions; empty: it is not exported */
    int32_t results[COUNT(callbacks)];
    struct buf data, section, code;
};

static void module_init(struct module *m)
{
    *m = (struct module){.results = {MODULE_HEAP_AT, true}};
    for (size_t i = 0; i < COUNT(callbacks); i++)
        buf_init(&m->calls[i], SIZE_MAX);
    buf_addc(&m->calls[0], 0x01); /* nop */
    buf_init(&m->data, MODULE_HEAP_AT - MODULE_DATA_AT);
    buf_init(&m->section, SIZE_MAX);
    buf_init(&m->code, SIZE_MAX);
}

static void module_done(struct module *m)
{
    for (size_t i = 0; i < COUNT(callbacks); i++)
        buf_done(&m->calls[i]);
    buf_done(&m->data);
    buf_done(&m->section);
    buf_done(&m->code);
}

/* In signed LEB128, which is also valid as the unsigned form. */
static void put_number(struct buf *out, int64_t n)
{
    for (; n < -64 || n > 63; n >>= 7)
        buf_addc(out, (char)((n & 0x7f) | 0x80));
    buf_addc(out, (char)(n & 0x7f));
}

static void put_bytes(struct buf *out, struct str bytes)
{
    put_number(out, (int64_t)bytes.n);
    buf_add(out, bytes);
}

static void put_constant(struct buf *out, int64_t n, bool is_long)
{
    buf_addc(out, is_long ? 0x42 : 0x41);
    put_number(out, is_long ? n : (int32_t)n);
}

/* ---- calls ---- */

static void put_word(struct buf *out, size_t n)
{
    for (int i = 0; i < 4; i++)
        buf_addc(out, (char)(n >> 8 * i));
}

/* A list of the ABI has the count, all sizes, and then all texts with a NUL. */
static void put_pairs(struct buf *out, struct str list)
{
    size_t count = 0;

    for (struct str rest = list; rest.n > 0; count++)
        fuzz_until(&rest, ',');
    put_word(out, count);
    for (struct str rest = list; rest.n > 0;) {
        struct str pair = fuzz_until(&rest, ',');

        put_word(out, fuzz_until(&pair, '=').n);
        put_word(out, pair.n);
    }
    while (list.n > 0) {
        struct str pair = fuzz_until(&list, ',');

        buf_add(out, fuzz_until(&pair, '='));
        buf_addc(out, 0);
        buf_add(out, pair);
        buf_addc(out, 0);
    }
}

static void read_arguments(struct module *m, struct str text, int64_t out[ARGUMENTS_MAX + 1])
{
    for (size_t i = 0; i < ARGUMENTS_MAX; i++) {
        const struct str word = fuzz_until(&text, ' '), rest = str_sub(word, 1, word.n);
        const size_t at = m->data.n;

        out[i] = MODULE_RESULTS_AT;
        if (word.n == 0 || (word.p[0] == '=' && str_int(rest, INT64_MIN, INT64_MAX, &out[i])))
            continue;
        if (word.p[0] == '{')
            put_pairs(&m->data, rest);
        else
            buf_add(&m->data, word);
        out[i] = MODULE_DATA_AT + (int64_t)at;
        out[++i] = (int64_t)(m->data.n - at);
    }
}

/* Add "CALLBACK FUNCTION ARGUMENT ...". The allocator calls nothing, which would be recursion. */
static void module_add_call(struct module *m, struct str text)
{
    const struct str callback = fuzz_until(&text, ' '), name = fuzz_until(&text, ' ');
    int64_t arguments[ARGUMENTS_MAX + 1] = {0};
    size_t c = 0, f = 0;

    while (c < COUNT(callbacks) && !str_eq(callback, str_from(callbacks[c])))
        c++;
    while (f < COUNT(host_functions) && !str_eq(name, str_from(host_functions[f].name)))
        f++;
    if (c == COUNT(callbacks))
        return;
    read_arguments(m, text, arguments);
    buf_addc(&m->calls[c], 0x01); /* nop */
    if (str_eq(name, STR("return")))
        m->results[c] = (int32_t)arguments[0];
    if (c == 0 || f == COUNT(host_functions))
        return;
    for (size_t i = 0; i < host_functions[f].count; i++)
        put_constant(&m->calls[c], arguments[i], i == 1 && host_functions[f].has_long);
    buf_addc(&m->calls[c], 0x10); /* call */
    put_number(&m->calls[c], (int64_t)f);
    buf_addc(&m->calls[c], 0x1a); /* drop */
}

/* ---- sections ---- */

static void end_section(struct module *m, char id)
{
    buf_addc(&m->code, id);
    put_bytes(&m->code, buf_str(&m->section));
    buf_clear(&m->section);
}

/* Type 0 is that of the callbacks, which ignore their arguments. Each import has its own. */
static void put_types(struct buf *out)
{
    put_number(out, COUNT(host_functions) + 1);
    buf_add(out, STR("\x60\0\1\x7f"));
    for (size_t f = 0; f < COUNT(host_functions); f++) {
        buf_addc(out, 0x60);
        put_number(out, host_functions[f].count);
        for (size_t i = 0; i < host_functions[f].count; i++)
            buf_addc(out, i == 1 && host_functions[f].has_long ? 0x7e : 0x7f);
        buf_add(out, STR("\1\x7f"));
    }
}

static void put_imports(struct buf *out)
{
    put_number(out, COUNT(host_functions));
    for (size_t f = 0; f < COUNT(host_functions); f++) {
        const struct str name = str_from(host_functions[f].name);

        put_bytes(out,
                  str_starts(name, STR("proxy_")) ? STR("env") : STR("wasi_snapshot_preview1"));
        put_bytes(out, name);
        buf_addc(out, 0);
        put_number(out, (int64_t)f + 1);
    }
}

static void put_exports(const struct module *m, struct buf *out)
{
    put_number(out, COUNT(callbacks) + 2);
    buf_add(out, STR("\6memory\2\0\x17proxy_abi_version_0_2_1\0\0"));
    for (size_t c = 0; c < COUNT(callbacks); c++) {
        char name[64];

        snprintf(name, sizeof(name), "%s_%s", m->calls[c].n ? "proxy_on" : "unused", callbacks[c]);
        put_bytes(out, str_from(name));
        buf_addc(out, 0);
        put_number(out, (int64_t)(COUNT(host_functions) + c));
    }
}

static void put_bodies(const struct module *m, struct buf *out)
{
    struct buf body;

    buf_init(&body, SIZE_MAX);
    put_number(out, COUNT(callbacks));
    for (size_t c = 0; c < COUNT(callbacks); c++) {
        buf_clear(&body);
        buf_addc(&body, 0); /* no locals */
        if (c > 0) {
            buf_add(&body, STR("\x23\0\x04\x40\x23\0\x41\1\x6b\x24\0")); /* if (runs) { runs--; */
            buf_add(&body, buf_str(&m->calls[c]));
            buf_addc(&body, 0x0b); /* end */
        }
        put_constant(&body, m->results[c], false);
        buf_addc(&body, 0x0b);
        put_bytes(out, buf_str(&body));
    }
    buf_done(&body);
}

/* The result is valid until module_done(). */
static struct str module_assemble(struct module *m)
{
    enum { TYPES = 1, IMPORTS, FUNCTIONS, MEMORY = 5, GLOBALS, EXPORTS, CODE = 10, DATA };
    static const char types_of_callbacks[COUNT(callbacks)];
    struct buf *s = &m->section;

    buf_add(&m->code, STR("\0asm\1\0\0\0"));
    put_types(s);
    end_section(m, TYPES);
    put_imports(s);
    end_section(m, IMPORTS);
    put_bytes(s, (struct str){types_of_callbacks, COUNT(callbacks)});
    end_section(m, FUNCTIONS);
    buf_add(s, STR("\1\0")); /* one, without a maximum */
    put_number(s, MODULE_PAGES);
    end_section(m, MEMORY);
    buf_add(s, STR("\1\x7f\1")); /* one, a mutable i32 */
    put_constant(s, MODULE_RUNS, false);
    buf_addc(s, 0x0b);
    end_section(m, GLOBALS);
    put_exports(m, s);
    end_section(m, EXPORTS);
    put_bodies(m, s);
    end_section(m, CODE);
    buf_add(s, STR("\1\0")); /* one, for the first memory */
    put_constant(s, MODULE_DATA_AT, false);
    buf_addc(s, 0x0b);
    put_bytes(s, buf_str(&m->data));
    end_section(m, DATA);
    return buf_str(&m->code);
}
