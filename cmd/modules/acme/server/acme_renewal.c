#include "cmd/modules/acme/server/acme_renewal.h"

#include "cmd/modules/acme/server/acme_reply.h"
#include "mesh/base/mem.h"
#include "mesh/base/text.h"
#include "mesh/format/json.h"
#include "mesh/format/pem.h"
#include "mesh/os/loop.h"
#include "pki/cert.h"
#include "pki/der.h"
#include "pki/oid.h"
#include "pki/x509.h"
#include "proxy/rpc/fetch.h"
#include "proxy/wire/tls.h"

#define TIMEOUT_MS        30000
#define MESSAGE_BYTES_MAX (64u << 10)
#define TAG_KEY_ID        0x80

enum { NOTE_BEGIN = 1 };

struct acme_renewal {
    struct acme_renewal_options o;
    struct arena arena;
    struct fetch *fetch;
    struct list_node link; /* in the queue, while it waits */
    struct task task;      /* begins it */
    bool is_running, has_directory;
};

bool acme_read_first(struct str chain, struct arena *a, struct x509 *out)
{
    struct buf der;
    bool is_read;

    buf_init(&der, CERT_BYTES_MAX);
    is_read = pem_read(&chain, "CERTIFICATE", &der) == PEM_BLOCK &&
              x509_read(arena_str(a, buf_str(&der)), out);
    buf_done(&der);
    return is_read;
}

static struct str authority_key_id(const struct x509 *x)
{
    struct str rest = x->extensions, fields, id;
    struct der_extension e;
    int tag;

    while (der_next_extension(&rest, &e)) {
        if (str_eq(e.oid, STR(OID_AUTHORITY_KEY_ID)) && der_next(&e.value, &tag, &fields) &&
            der_next(&fields, &tag, &id) && tag == TAG_KEY_ID)
            return id;
    }
    return STR_NONE;
}

struct str acme_renewal_id(struct str chain, struct arena *a)
{
    struct x509 x;
    struct str key = acme_read_first(chain, a, &x) ? authority_key_id(&x) : STR_NONE, id = STR_NONE;

    if (key.n > 0) {
        struct buf b;

        buf_init(&b, 2 * CERT_BYTES_MAX);
        base64url_encode(&b, key.p, key.n);
        buf_addc(&b, '.');
        base64url_encode(&b, x.serial.p, x.serial.n);
        id = arena_str(a, buf_str(&b));
        buf_done(&b);
    }
    return id;
}

static void admit_next(struct acme_renewal_queue *q)
{
    struct acme_renewal *x;

    if (q->running == ACME_RENEWALS_MAX || list_is_empty(&q->waiting))
        return;
    x = CONTAINER(q->waiting.next, struct acme_renewal, link);
    list_remove(&x->link);
    x->is_running = true;
    q->running++;
    task_wake(&x->task, NOTE_BEGIN);
}

void acme_renewal_cancel(struct acme_renewal *x)
{
    if (!x)
        return;
    list_remove(&x->link);
    task_forget(&x->task);
    x->o.queue->running -= x->is_running;
    admit_next(x->o.queue);
    if (x->fetch)
        fetch_cancel(x->fetch);
    tls_context_unref(x->o.tls);
    arena_done(&x->arena);
    mem_free(x);
}

static void finish(struct acme_renewal *x, int64_t renew_ms, int64_t retry_ms,
                   const struct err *err)
{
    x->o.done(x->o.arg, renew_ms, retry_ms, err);
    acme_renewal_cancel(x);
}

static void on_response(void *arg, const struct fetch_answer *answer, const struct err *err);

static int get(struct acme_renewal *x, struct str url, struct err *err)
{
    struct fetch_request r = {
        .tls = x->o.tls,
        .server = {.resolver = x->o.resolver, .agent_socket = fetch_agent_socket()},
        .answer_max = MESSAGE_BYTES_MAX,
        .timeout_ms = TIMEOUT_MS};

    if (fetch_url(&r, url, &x->arena, err))
        return -1;
    x->fetch = fetch_start(x->o.loop, &r, on_response, x);
    return 0;
}

static void on_directory(struct acme_renewal *x, const struct node *body)
{
    struct str url = node_text(body, "renewalInfo");
    const char *slash = str_ends(url, STR("/")) ? "" : "/";
    struct err err;

    x->has_directory = true;
    if (url.n == 0)
        finish(x, 0, 0, NULL);
    else if (get(x, arena_printf(&x->arena, "%.*s%s%.*s", STR_ARG(url), slash, STR_ARG(x->o.id)),
                 &err))
        finish(x, 0, 0, &err);
}

static void on_response(void *arg, const struct fetch_answer *answer, const struct err *err)
{
    struct acme_renewal *x = arg;
    struct node *body = NULL;
    int64_t renew_ms, retry_ms;
    struct err why;

    x->fetch = NULL;
    if (err) {
        finish(x, 0, 0, err);
        return;
    }
    retry_ms = acme_retry_after_ms(answer->head, loop_wall_ms(x->o.loop));
    if (json_read(arena_str(&x->arena, answer->body), &x->arena, &body, &why))
        body = NULL;
    if (answer->status != 200) {
        struct str text = acme_problem_text(body, STR("it gives no reason"), &x->arena);

        (void)err_set(&why, ERR_IO, "%.*s (status %u)", STR_ARG(text), answer->status);
        finish(x, 0, retry_ms, &why);
    } else if (!x->has_directory) {
        on_directory(x, body);
    } else if (acme_renewal_time(body, x->o.id, &renew_ms)) {
        finish(x, MAX(renew_ms, 1), retry_ms, NULL);
    } else {
        (void)err_set(&why, ERR_INVALID, "the response has no valid suggestedWindow");
        finish(x, 0, retry_ms, &why);
    }
}

static void begin(struct task *t, unsigned notes)
{
    struct acme_renewal *x = CONTAINER(t, struct acme_renewal, task);
    struct err err;

    if (notes && get(x, x->o.directory, &err))
        finish(x, 0, 0, &err);
}

struct acme_renewal *acme_renewal_start(const struct acme_renewal_options *o)
{
    struct acme_renewal *x = MEM_NEW(struct acme_renewal);

    arena_init(&x->arena);
    x->o = *o;
    x->o.tls = tls_context_ref(o->tls);
    x->o.id = arena_str(&x->arena, o->id);
    x->o.directory = arena_str(&x->arena, o->directory);
    task_init(&x->task, o->loop, begin);
    list_push(&o->queue->waiting, &x->link);
    admit_next(o->queue);
    return x;
}
