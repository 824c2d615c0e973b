/* What changes of the store mean for sessions and Envoys: ejections, removals, new names, and
 * grants of services and labels. Every server reacts alike, whichever made the change.
 *
 * The watchers only take notes, because the registry cannot be written from a watcher. */
#include "cmd/server/session/session_parts.h"
#include "cmd/server/state/module.h"
#include "mesh/base/mem.h"
#include "store/records/label_rows.h"
#include "store/records/ledger.h"
#include "store/records/registry.h"
#include "store/records/revision.h"

/* The rest of a key, if it has the prefix. */
static bool is_under(struct str key, const char *prefix, struct str *rest)
{
    *rest = str_sub(key, str_from(prefix).n, key.n);
    return str_starts(key, str_from(prefix));
}

/* With several servers, the write may be a late one, or that of an earlier session. */
static void verify_registration(const struct server_state *s, struct str host_id)
{
    struct session *x = store_is_shared(s->store) ? session_of(s, host_id) : NULL;

    if (x)
        task_wake(&x->task, SESSION_RECHECK);
}

static void on_rows(void *arg, const struct store_event *events, size_t count, int64_t seq)
{
    struct session_news *n = arg;
    struct str rest;

    (void)seq;
    for (size_t i = 0; i < count; i++) {
        struct str key = events[i].key;

        if (is_under(key, REGISTRY_HOSTS, &rest))
            map_put(&n->hosts, rest, n);
        else if (is_under(key, REGISTRY_WORKLOADS, &rest))
            verify_registration(n->server, rest);
        else if (is_under(key, LABEL_ROWS_PREFIX, &rest))
            map_put(&n->relabeled, rest, n);
        else if (is_under(key, LABEL_RESERVATIONS, &rest))
            map_put(&n->reserved, rest, n);
    }
    task_wake(&n->task, 1);
}

static void recheck(struct server_state *s, struct str host_id)
{
    struct session *x = session_of(s, host_id);

    server_modules_tell(s, &(struct server_event){SERVER_HOST_REGRANTED, .host_id = host_id});
    if (x)
        task_wake(&x->task, SESSION_RECHECK);
}

static void rename_session(struct session *x, const struct registry_host *h)
{
    struct str ns = registry_host_namespace(h);

    if (!x || (str_eq(str_from(x->host_name), h->name) && str_eq(str_from(x->ns), ns)))
        return;
    mem_free(x->host_name);
    mem_free(x->ns);
    x->host_name = str_dup(h->name);
    x->ns = str_dup(ns);
    x->is_checked = false; /* its view may have changed */
    if (x->said_hello)
        session_send_name(x);
}

static void follow_host(struct server_state *s, struct str id)
{
    const struct registry_host *h = registry_host(s->registry, id);

    if (!h) {
        session_eject(s, id, "removed by an operator; join again with a new token");
    } else if (h->state == REGISTRY_EJECTED) {
        session_eject(s, id, "ejected by an operator");
    } else if (h->state == REGISTRY_ACTIVE) {
        rename_session(session_of(s, id), h);
        recheck(s, id);
        if (store_is_writer(s->store))
            registration_recheck(s, id);
    }
}

static void relabel(struct server_state *s, const struct registry_workload *w)
{
    publish_host_soon(s->publish, w->host);
    recheck(s, w->host);
}

/* `key` is "NAMESPACE/SERVICE". */
static void follow_labels(struct server_state *s, struct str key)
{
    const struct registry_workload *const *list;
    struct str ns = STR_NONE;
    size_t count;

    (void)str_cut(&key, '/', &ns);
    list = registry_offers(s->registry, ns, key, &count);
    for (size_t i = 0; i < count; i++)
        relabel(s, list[i]);
}

/* A label that a token has reserved is lost to the services that had it without a grant. */
static void follow_reservation(struct server_state *s, struct str label)
{
    const struct registry_workload *w;
    struct str name = STR_NONE;

    (void)str_cut(&label, '=', &name);
    for (size_t i = 0; (w = registry_workload_each(s->registry, &i));) {
        for (size_t k = 0; k < w->label_count; k++) {
            if (str_eq(w->labels[k].name, name) && str_eq(w->labels[k].value, label))
                relabel(s, w);
        }
    }
}

/* A commit of `follow` may add notes, so the map is replaced first. */
static void drain(struct server_state *s, struct map *notes,
                  void (*follow)(struct server_state *s, struct str key))
{
    struct map taken = *notes;
    const struct map_entry *e;

    map_init(notes);
    for (size_t i = 0; (e = map_each(&taken, &i));)
        follow(s, e->key);
    map_done(&taken);
}

static void run(struct task *t, unsigned notes)
{
    struct session_news *n = CONTAINER(t, struct session_news, task);
    struct server_state *s = n->server;
    struct list_node *refused = &s->sessions->refused;

    (void)notes;
    drain(s, &n->hosts, follow_host);
    drain(s, &n->relabeled, follow_labels);
    drain(s, &n->reserved, follow_reservation);
    /* A name that a host, a token or a document has released may now be free. */
    for (struct list_node *at = refused->next; at != refused; at = at->next)
        task_wake(&CONTAINER(at, struct session, refused)->task, SESSION_RECHECK);
}

int session_news_init(struct session_news *n, struct server_state *s, struct err *err)
{
    static const char *const prefixes[COUNT(n->watches)] = {
        REGISTRY_PREFIX, LABEL_ROWS_PREFIX, LABEL_RESERVATIONS, LEDGER_TOKENS, REVISION_HEAD_KEY};

    n->server = s;
    map_init(&n->hosts);
    map_init(&n->relabeled);
    map_init(&n->reserved);
    task_init(&n->task, s->loop, run);
    for (size_t i = 0; i < COUNT(prefixes); i++) {
        n->watches[i] = store_watch_open(s->store, str_from(prefixes[i]), 0, on_rows, n, err);
        if (!n->watches[i])
            return -1;
    }
    return 0;
}

void session_news_done(struct session_news *n)
{
    for (size_t i = 0; i < COUNT(n->watches); i++)
        store_watch_close(n->watches[i]);
    task_forget(&n->task);
    map_done(&n->hosts);
    map_done(&n->relabeled);
    map_done(&n->reserved);
}
