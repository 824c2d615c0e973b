/* The certificates and accounts of ACME in the store. */
#include "cmd/modules/acme/server/acme_parts.h"

#include "cmd/modules/acme/server/acme_renewal.h"
#include "cmd/modules/acme/server/acme_rows.h"
#include "mesh/os/log.h"
#include "pki/creds.h"
#include "pki/key.h"
#include "pki/x509.h"

#define VERIFIED_AT_ONCE 4u
#define VERIFY_PAUSE_MS  20

void acme_wipe(struct str secret)
{
    if (secret.n)
        key_wipe((void *)(uintptr_t)secret.p, secret.n);
}

void acme_set_secret(struct str *to, struct str value)
{
    acme_wipe(*to);
    str_replace(to, value);
}

static void use_certificate(struct acme_item *i, struct str hosts, struct str chain, struct str key,
                            int64_t start_ms, int64_t end_ms)
{
    i->start_ms = start_ms;
    i->end_ms = end_ms;
    i->renew_ms = i->end_ms - (i->end_ms - i->start_ms) / 3;
    acme_renewal_cancel(i->query);
    i->query = NULL;
    i->ask_ms = 0;
    i->was_advised = false;
    i->is_unverified = false;
    str_replace(&i->hosts, hosts);
    str_replace(&i->chain, chain);
    acme_set_secret(&i->key, key);
}

int acme_set_certificate(struct acme_item *i, struct str hosts, struct str chain, struct str key,
                         struct err *err)
{
    struct creds *c = creds_new(chain, key, STR_NONE, err);

    if (!c)
        return -1;
    use_certificate(i, hosts, chain, key, creds_not_before_ms(c), creds_not_after_ms(c));
    creds_unref(c);
    return 0;
}

static void warn_of_unusable(const struct acme_item *i, const struct err *err)
{
    log_warn("the certificate of Credential %.*s cannot be used, asking for another: %s",
             STR_ARG(i->name), err->text);
}

/* The TLS library takes milliseconds for a chain with its key, and has accepted these before they
 * were stored. So a start does not wait for it; acme_verify_some asks it later. */
static int use_stored(struct acme_item *i, const struct acme_row *row, struct arena *a,
                      struct err *err)
{
    struct x509 leaf;

    if (!acme_read_first(row->chain, a, &leaf) || leaf.is_ca)
        return acme_set_certificate(i, row->hosts, row->chain, row->key, err);
    use_certificate(i, row->hosts, row->chain, row->key, leaf.not_before_ms, leaf.not_after_ms);
    i->is_unverified = true;
    timer_in(&i->all->verify_timer, VERIFY_PAUSE_MS);
    return 0;
}

static void verify(struct acme_item *i)
{
    struct err err;
    struct creds *c = creds_new(i->chain, i->key, STR_NONE, &err);

    i->is_unverified = false;
    if (!c) {
        warn_of_unusable(i, &err);
        use_certificate(i, STR_NONE, STR_NONE, STR_NONE, 0, 0);
        publish_soon(i->all->server->publish);
        task_wake(&i->all->task, NOTE_CHECK);
    }
    creds_unref(c);
}

void acme_verify_some(struct task *t, unsigned notes)
{
    struct acme *a = CONTAINER(t, struct acme, verify_task);
    const struct map_entry *e;
    unsigned count = 0;

    for (size_t k = 0; notes && count < VERIFIED_AT_ONCE && (e = map_each(&a->items, &k));) {
        struct acme_item *i = e->value;

        if (i->is_unverified && i->chain.n > 0) {
            verify(i);
            count++;
        }
    }
    if (count == VERIFIED_AT_ONCE)
        timer_in(&a->verify_timer, VERIFY_PAUSE_MS);
    else
        task_wake(&a->task, NOTE_CHECK); /* which may now ask for advice */
}

void acme_load(struct acme_item *i, bool is_whole)
{
    struct acme_row row = {0};
    struct arena a;
    struct err err;
    int rc;

    arena_init(&a);
    rc = acme_row_read(i->all->server->store, i->name, &a, &row, &err);
    if (rc == 0)
        str_replace(&i->directory, row.directory);
    if (rc == 0 && is_whole) {
        str_replace(&i->wanted_directory, row.limited_by);
        str_replace(&i->problem, row.problem);
        i->allowed_ms = row.retry_after_ms;
        i->failing_ms = row.failing_ms;
    }
    if (rc || (row.chain.n && use_stored(i, &row, &a, &err)))
        warn_of_unusable(i, &err);
    else if (str_eq(row.directory, STR(ACME_FORMER)))
        i->renew_ms = i->start_ms;
    acme_wipe(row.key);
    arena_done(&a);
}

void acme_save(struct acme_item *i)
{
    const struct server_state *s = i->all->server;
    struct acme_row row = {.hosts = i->hosts,
                           .directory = i->directory,
                           .chain = i->chain,
                           .key = i->key,
                           .failing_ms = i->failing_ms};
    struct err err;

    if (i->allowed_ms > loop_wall_ms(s->loop)) { /* Retry-After outlasts a restart */
        row.retry_after_ms = i->allowed_ms;
        row.limited_by = i->wanted_directory;
        row.problem = i->problem;
    }
    i->is_unsaved = acme_row_write(s->store, i->name, &row, &err) != 0;
    if (i->is_unsaved)
        log_error("the certificate of Credential %.*s is not stored, trying again: %s",
                  STR_ARG(i->name), err.text);
}

void acme_delete_challenge(const struct acme_item *i)
{
    struct err err;

    if (i->response.n && acme_challenge_write(i->all->server->store, i->name, STR_NONE, &err))
        log_warn("the challenge for Credential %.*s stays, trying again: %s", STR_ARG(i->name),
                 err.text);
}

void acme_delete_row(const struct acme_item *i)
{
    struct err err;

    if (acme_row_delete(i->all->server->store, i->name, &err))
        log_warn("the certificate of Credential %.*s stays in the store: %s", STR_ARG(i->name),
                 err.text);
}

static struct key *create_account(struct acme *a, struct str directory, struct err *err)
{
    struct key *key = key_new();
    char pem[KEY_PEM_MAX];

    if (acme_account_write(a->server->store, directory, (struct str){pem, key_pem(key, pem)}, err))
        key = key_free(key);
    key_wipe(pem, sizeof(pem));
    return key;
}

struct key *acme_find_account(struct acme *a, struct str directory, struct err *err)
{
    struct key *key = NULL;
    struct arena arena;
    struct str pem = STR_NONE;

    arena_init(&arena);
    if (acme_account_read(a->server->store, directory, &arena, &pem, err) == 0)
        key = pem.n ? key_parse(pem, err) : create_account(a, directory, err);
    acme_wipe(pem);
    arena_done(&arena);
    return key;
}
