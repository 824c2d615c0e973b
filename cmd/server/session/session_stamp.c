/* Stamps, which identify a revision where its number does not.
 *
 * A database that is replaced by an older copy keeps its epoch, and uses the numbers of the lost
 * revisions again. A stamp is "EPOCH/REVISION/TIME", with the time of the commit in milliseconds.
 * An agent stores the last one that it received, and presents it in the hello. */
#include "cmd/server/session/session_parts.h"
#include "mesh/os/log.h"
#include "store/records/revision.h"
#include "store/store.h"

/* ERR_MISSING: the revision is no longer kept. */
static int find_commit_time(const struct server_state *s, uint64_t revision, int64_t *out_ms,
                            struct err *err)
{
    struct sessions *all = s->sessions;
    struct revision_entry entry = {0};
    struct arena a;
    int rc = 0;

    if (revision != all->stamp.revision) {
        arena_init(&a);
        rc = revision ? revision_find(s->revisions, (int64_t)revision, &a, &entry, err) : 0;
        arena_done(&a);
        if (rc)
            return -1;
        all->stamp.revision = revision;
        all->stamp.at_ms = entry.at_ms;
    }
    *out_ms = all->stamp.at_ms;
    return 0;
}

void session_write_stamp(const struct session *x, uint64_t revision, struct json_writer *w)
{
    struct err err;
    int64_t at_ms;

    if (find_commit_time(x->server, revision, &at_ms, &err) == 0)
        json_strf(w, "stamp", "%s/%llu/%lld", store_epoch(x->server->store),
                  (unsigned long long)revision, (long long)at_ms);
    else if (err.code != ERR_MISSING)
        log_error("a revision is sent without its stamp host=%s: %s", x->host_name, err.text);
}

static int64_t published_seq(const struct server_state *s)
{
    if (publish_is_settled(s->publish))
        s->sessions->published_seq = store_seq(s->store);
    return s->sessions->published_seq;
}

void session_write_store_seq(const struct session *x, struct json_writer *w)
{
    if (store_is_shared(x->server->store))
        json_int(w, "storeSeq", published_seq(x->server));
}

/* A server that is current has passed a barrier since the hello. An agent without an epoch has
 * nothing to lose. */
bool session_may_be_behind(const struct session *x)
{
    const struct server_state *s = x->server;

    if (!store_is_shared(s->store) || !x->hello.epoch[0])
        return false;
    if (strcmp(x->hello.epoch, store_epoch(s->store)) != 0 || x->hello.store_seq == 0)
        return store_is_stale(s->store);
    return x->hello.store_seq > published_seq(s);
}

int session_check_history(const struct server_state *s, const struct node *hello, bool *is_diverged,
                          struct err *err)
{
    struct str own_epoch = str_from(store_epoch(s->store));
    struct str rest = node_text(hello, "stamp"), epoch, number;
    uint64_t current = (uint64_t)revision_current(s->revisions), revision;
    int64_t stamp_ms, own_ms, seq;

    *is_diverged = false;
    if (!str_eq(node_text(hello, "epoch"), own_epoch))
        return 0;
    *is_diverged =
        str_uint(node_text(hello, "revision"), 0, UINT64_MAX, &revision) && revision > current;
    /* A file from before the move to etcd may have every revision so far, but gets no more. */
    *is_diverged |= !store_is_shared(s->store) &&
                    str_int(node_text(hello, "storeSeq"), 0, INT64_MAX, &seq) &&
                    seq > store_seq(s->store);
    if (*is_diverged || !str_cut(&rest, '/', &epoch) || !str_eq(epoch, own_epoch) ||
        !str_cut(&rest, '/', &number) || !str_uint(number, 0, UINT64_MAX, &revision) ||
        !str_int(rest, INT64_MIN, INT64_MAX, &stamp_ms))
        return 0;
    if (revision <= current && find_commit_time(s, revision, &own_ms, err))
        return err->code == ERR_MISSING ? 0 : -1;
    *is_diverged = revision > current || own_ms != stamp_ms;
    return 0;
}
