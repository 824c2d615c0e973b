/* The certificates and accounts of ACME in the store. */
#include "cmd/server/certs/acme_parts.h"

#include "cmd/server/certs/acme_renewal.h"
#include "mesh/os/log.h"
#include "pki/creds.h"
#include "pki/key.h"
#include "store/records/acme_rows.h"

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

int acme_set_certificate(struct acme_item *i, struct str hosts, struct str chain, struct str key,
                         struct err *err)
{
    struct creds *c = creds_new(chain, key, STR_NONE, err);

    if (!c)
        return -1;
    i->end_ms = creds_not_after_ms(c);
    i->start_ms = creds_not_before_ms(c);
    i->renew_ms = i->end_ms - (i->end_ms - i->start_ms) / 3;
    acme_renewal_cancel(i->query);
    i->query = NULL;
    i->ask_ms = 0;
    i->was_advised = false;
    creds_unref(c);
    str_replace(&i->hosts, hosts);
    str_replace(&i->chain, chain);
    acme_set_secret(&i->key, key);
    return 0;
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
    if (rc || (row.chain.n && acme_set_certificate(i, row.hosts, row.chain, row.key, &err)))
        log_warn("the certificate of Credential %.*s cannot be used, asking for another: %s",
                 STR_ARG(i->name), err.text);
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
