/* A module for tests of gRPC calls, queues, properties and foreign functions. It does what the
 * header x-do says with the header x-with, and answers the request with what has happened. */
#include "proxy_wasm.h"

#define CALLBACK(result, name, ...)                                                                \
    result EXPORT(name)(__VA_ARGS__);                                                              \
    result EXPORT(name)(__VA_ARGS__)

enum { GRPC_HEADERS = 4, GRPC_TRAILERS = 5, GRPC_MESSAGE = 5 };

uint32_t IMPORT(proxy_grpc_call)(const char *to, size_t to_n, const char *service, size_t service_n,
                                 const char *method, size_t method_n, const void *fields,
                                 size_t fields_n, const char *message, size_t n,
                                 uint32_t timeout_ms, uint32_t *id);
uint32_t IMPORT(proxy_grpc_stream)(const char *to, size_t to_n, const char *service,
                                   size_t service_n, const char *method, size_t method_n,
                                   const void *fields, size_t fields_n, uint32_t *id);
uint32_t IMPORT(proxy_grpc_send)(uint32_t id, const char *message, size_t n, uint32_t is_last);
uint32_t IMPORT(proxy_grpc_close)(uint32_t id);
uint32_t IMPORT(proxy_grpc_cancel)(uint32_t id);
uint32_t IMPORT(proxy_get_status)(uint32_t *code, char **text, size_t *n);
uint32_t IMPORT(proxy_register_shared_queue)(const char *name, size_t n, uint32_t *id);
uint32_t IMPORT(proxy_resolve_shared_queue)(const char *vm, size_t vm_n, const char *name, size_t n,
                                            uint32_t *id);
uint32_t IMPORT(proxy_enqueue_shared_queue)(uint32_t id, const char *item, size_t n);
uint32_t IMPORT(proxy_dequeue_shared_queue)(uint32_t id, char **item, size_t *n);
uint32_t IMPORT(proxy_set_property)(const char *path, size_t path_n, const char *value, size_t n);
uint32_t IMPORT(proxy_call_foreign_function)(const char *name, size_t name_n, const char *argument,
                                             size_t n, char **result, size_t *result_n);

struct text {
    char *p;
    size_t n;
};

static const struct {
    uint32_t count, lengths[2];
    char text[11];
} metadata = {1, {6, 3}, "x-user\0ann"};

static char report[1000], large[300000];
static size_t report_n;
static uint32_t waiting, messages;
static int owns_queue, is_stream, cancels;

static void say(const char *p, size_t n)
{
    for (size_t i = 0; i < n && report_n < sizeof(report) - 1; i++)
        report[report_n++] = p[i];
    report[report_n++] = ';';
}

static void say_number(uint32_t v)
{
    char digits[10];
    size_t at = sizeof(digits);

    do
        digits[--at] = (char)('0' + v % 10);
    while ((v /= 10) > 0);
    say(digits + at, sizeof(digits) - at);
}

static uint32_t answer(void)
{
    proxy_set_effective_context(waiting);
    proxy_send_local_response(200, "", 0, report, report_n, "", 0, -1);
    return PAUSE;
}

static struct text field(uint32_t map, const char *name, size_t n)
{
    struct text t = {0};

    proxy_get_header_map_value(map, name, n, &t.p, &t.n);
    return t;
}

CALLBACK(void, proxy_abi_version_0_2_1, void)
{
}

/* With any configuration, it only registers the queue "jobs" and logs its items. */
CALLBACK(uint32_t, proxy_on_configure, uint32_t context, size_t n)
{
    uint32_t id;

    (void)context;
    owns_queue = n > 0;
    return proxy_register_shared_queue(owns_queue ? "jobs" : "mine", 4, &id) == 0;
}

CALLBACK(void, proxy_on_queue_ready, uint32_t context, uint32_t id)
{
    struct text item;

    (void)context;
    used = report_n = 0;
    if (proxy_dequeue_shared_queue(id, &item.p, &item.n) == 0)
        say(item.p, item.n);
    say_number(proxy_dequeue_shared_queue(id, &item.p, &item.n));
    say_number((uint32_t)owns_queue);
    proxy_log(2, report, report_n);
}

static uint32_t call(struct text method)
{
    struct text to = field(REQUEST_HEADERS, TEXT("x-to"));
    uint32_t id;

    for (size_t i = 0; i < to.n; i++) /* "#B" is the byte 1, for a protobuf message */
        if (to.p[i] == '#') {
            to.p[i] = (char)(to.p[i + 1] - 'A');
            to.n--;
            for (size_t k = i + 1; k < to.n; k++)
                to.p[k] = to.p[k + 1];
        }
    messages = 0;
    if (!is_stream) {
        uint32_t status = proxy_grpc_call(
            to.p, to.n, TEXT("test.Peer"), method.p, method.n, &metadata, sizeof(metadata),
            TEXT("ping"), is_text(method.p, method.n, TEXT("Slow")) ? 200 : 60000, &id);

        if (status == 0)
            return PAUSE;
        say_number(status);
        return answer();
    }
    proxy_grpc_stream(to.p, to.n, TEXT("test.Peer"), method.p, method.n, "", 0, &id);
    proxy_grpc_send(id, TEXT("one"), 0);
    return PAUSE;
}

static void use_queue(struct text name)
{
    uint32_t id, status = proxy_resolve_shared_queue("", 0, name.p, name.n, &id);

    say_number(status ? status : proxy_enqueue_shared_queue(id, TEXT("item")));
}

static void read_property(struct text path)
{
    struct text value;

    for (size_t i = 0; i < path.n; i++)
        path.p[i] = path.p[i] == '/' ? 0 : path.p[i];
    if (proxy_get_property(path.p, path.n, &value.p, &value.n) == 0)
        say(value.p, value.n);
}

static void use_zlib(struct text with)
{
    struct text packed = {0}, back = {0};

    proxy_call_foreign_function(TEXT("compress"), with.p, with.n, &packed.p, &packed.n);
    proxy_call_foreign_function(TEXT("uncompress"), packed.p, packed.n, &back.p, &back.n);
    say_number(packed.n < with.n);
    say(back.p, back.n);
    say_number(proxy_call_foreign_function(TEXT("uncompress"), with.p, with.n, &back.p, &back.n));
    say_number(proxy_call_foreign_function(TEXT("other"), "", 0, &back.p, &back.n));
}

/* Return how many values of 300 kB fit into shared data. */
static uint32_t fill_shared_data(void)
{
    uint32_t key = 0;

    while (key < 1000 && proxy_set_shared_data((char *)&key, 4, large, sizeof(large), 0) == 0)
        key++;
    return key;
}

CALLBACK(uint32_t, proxy_on_request_headers, uint32_t context, uint32_t count, uint32_t is_end)
{
    struct text what, with;

    (void)count;
    (void)is_end;
    if (owns_queue)
        return proxy_set_property(TEXT("tenant"), TEXT("acme"));
    used = report_n = 0;
    waiting = context;
    what = field(REQUEST_HEADERS, TEXT("x-do"));
    with = field(REQUEST_HEADERS, TEXT("x-with"));
    cancels = is_text(what.p, what.n, TEXT("cancel"));
    is_stream = cancels || is_text(what.p, what.n, TEXT("stream"));
    if (is_stream || is_text(what.p, what.n, TEXT("call")))
        return call(with);
    if (is_text(what.p, what.n, TEXT("enqueue")))
        use_queue(with);
    else if (is_text(what.p, what.n, TEXT("property")))
        read_property(with);
    else if (is_text(what.p, what.n, TEXT("zlib")))
        use_zlib(with);
    else if (is_text(what.p, what.n, TEXT("fill")))
        say_number(fill_shared_data());
    else
        return CONTINUE;
    return answer();
}

/* It has no callback for the response's headers, and reads them here. */
CALLBACK(void, proxy_on_log, uint32_t context)
{
    struct text app, code, source;

    (void)context;
    used = 0;
    app = field(RESPONSE_HEADERS, TEXT("x-app"));
    if (app.n == 0 || proxy_get_property(TEXT("response\0code"), &code.p, &code.n) ||
        proxy_get_property(TEXT("source\0address"), &source.p, &source.n))
        return;
    report_n = 0; /* not earlier: the next request may be writing its report by now */
    say(TEXT("answered"));
    say_number((uint8_t)code.p[0]);
    say(source.p, source.n);
    proxy_log(2, report, report_n);
}

CALLBACK(void, proxy_on_grpc_receive_initial_metadata, uint32_t context, uint32_t id, uint32_t n)
{
    struct text value = field(GRPC_HEADERS, TEXT("x-first"));

    (void)context;
    (void)id;
    (void)n;
    say(value.p, value.n);
}

/* A stream sends a large second message after the first response, and ends after the second. */
CALLBACK(void, proxy_on_grpc_receive, uint32_t context, uint32_t id, size_t n)
{
    struct text start = {0};

    (void)context;
    proxy_get_buffer_bytes(GRPC_MESSAGE, 0, 20, &start.p, &start.n);
    if (n > 20)
        say_number(n);
    else
        say(start.p, start.n);
    if (cancels) {
        say_number(proxy_grpc_cancel(id));
        say_number(proxy_grpc_send(id, TEXT("late"), 0));
    }
    if (!is_stream || cancels)
        answer();
    else if (++messages == 1)
        proxy_grpc_send(id, large, sizeof(large), 0);
    else
        proxy_grpc_close(id);
}

CALLBACK(void, proxy_on_grpc_receive_trailing_metadata, uint32_t context, uint32_t id, uint32_t n)
{
    struct text value = field(GRPC_TRAILERS, TEXT("x-last"));

    (void)context;
    (void)id;
    (void)n;
    say(value.p, value.n);
}

CALLBACK(void, proxy_on_grpc_close, uint32_t context, uint32_t id, uint32_t status)
{
    struct text message = {0};
    uint32_t code = 0;

    (void)context;
    (void)id;
    proxy_get_status(&code, &message.p, &message.n);
    say_number(code == status ? status : 99);
    say(message.p, message.n);
    answer();
}
