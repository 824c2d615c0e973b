#include "cmd/server/hosts/membership.h"

#include "cmd/server/auth/role.h"
#include "cmd/server/session/session.h"
#include "cmd/server/state/reply.h"
#include "mesh/base/limits.h"
#include "mesh/base/text.h"
#include "mesh/format/json.h"
#include "mesh/format/json_writer.h"
#include "mesh/os/log.h"
#include "store/records/ledger.h"
#include "store/records/registry.h"
#include "store/store.h"

/* The seal covers the row and the epoch of the database that wrote it. */
static int seal(struct server_state *s, struct str row, struct str epoch, uint8_t out[HASH_BYTES],
                struct err *err)
{
    uint8_t secret[HASH_BYTES];
    struct buf text;

    if (ledger_secret(s->store, secret, err))
        return -1;
    buf_init(&text, LIMIT_API_BODY_BYTES);
    buf_adds(&text, "membership\n");
    buf_add(&text, epoch);
    buf_addc(&text, '\n');
    buf_add(&text, row);
    hash_hmac((struct str){(const char *)secret, sizeof(secret)}, buf_str(&text), out);
    buf_done(&text);
    return 0;
}

static void on_hello(void *arg, struct session *x, const struct node *hello)
{
    struct server_state *s = arg;
    const struct registry_host *h = registry_host(s->registry, str_from(session_host_id(x)));
    struct str epoch = str_from(store_epoch(s->store)), row;
    uint8_t mac[HASH_BYTES];
    struct arena a;
    struct json_writer w;
    struct buf b;
    struct err err;

    (void)hello;
    arena_init(&a);
    row = h ? registry_encode_host(&a, h) : STR_NONE;
    if (row.n && seal(s, row, epoch, mac, &err) == 0) {
        buf_init(&b, LIMIT_SYNC_FRAME_BYTES);
        w = message_begin(&b, MESSAGE_MEMBERSHIP);
        json_str(&w, "epoch", epoch);
        json_str(&w, "row", row);
        json_hex(&w, "seal", mac, sizeof(mac));
        json_end(&w);
        session_send(x, &b);
    }
    arena_done(&a);
}

void membership_add_handler(struct server_state *s, struct session_handler *h)
{
    *h = (struct session_handler){.on_hello = on_hello, .arg = s};
    sessions_add_handler(s, h);
}

static int refuse(struct err *err)
{
    return err_set(err, ERR_DENIED,
                   "this host is no member (any more); join it again with a new token");
}

static int readmit(struct server_state *s, struct serve_request *r, struct str host_id,
                   struct arena *a, struct err *err)
{
    uint8_t theirs[HASH_BYTES], ours[HASH_BYTES];
    struct ledger_audit audit;
    struct registry_host h;
    struct node *body;
    struct str row, epoch;

    if (json_read(r->body, a, &body, err))
        return -1;
    row = node_text(body, "row");
    epoch = node_text(body, "epoch");
    if (seal(s, row, epoch, ours, err))
        return -1;
    if (!hex_decode(node_text(body, "seal"), theirs, sizeof(theirs)) || !hash_eq(theirs, ours) ||
        registry_decode_host(row, a, &h, err) || !str_eq(h.id, host_id))
        return refuse(err);
    role_audit(s, r, "host.join", a, &audit);
    return str_eq(epoch, str_from(store_epoch(s->store)))
               ? ledger_readmit_forgotten_host(s->store, row, &audit, a, err)
               : ledger_readmit_host(s->store, row, &audit, a, err);
}

void membership_readmit(struct server_state *s, struct serve_request *r, struct str host_id)
{
    const struct registry_host *known = registry_host(s->registry, host_id);
    struct arena a;
    struct json_writer w;
    struct buf out;
    struct err err;

    arena_init(&a);
    if (known && known->state != REGISTRY_ACTIVE) {
        (void)refuse(&err);
        reply_err(r, &err);
    } else if (known || readmit(s, r, host_id, &a, &err) == 0) {
        log_info("host is a member again, it had joined after the backup was made id=%.*s",
                 STR_ARG(host_id));
        buf_init(&out, 64);
        w = json_writer(&out);
        json_object(&w, NULL);
        json_bool(&w, "member", true);
        json_end(&w);
        reply_json(r, 200, &out);
        buf_done(&out);
    } else {
        reply_err(r, &err);
    }
    arena_done(&a);
}
