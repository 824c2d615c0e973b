/* One attempt to get a certificate: its hosts, its order, and what follows from the result. */
#include "cmd/modules/acme/server/acme_parts.h"

#include "cmd/modules/acme/server/acme_challenge.h"
#include "cmd/modules/acme/server/acme_dns.h"
#include "cmd/modules/acme/server/acme_renewal.h"
#include "cmd/server/publish/publish.h"
#include "mesh/base/limits.h"
#include "mesh/kinds/credential.h"
#include "mesh/os/log.h"
#include "pki/key.h"
#include "proxy/rpc/web_client.h"
#include "proxy/wire/tls.h"
#include "store/store.h"

/* Limit (Certificates): Hosts in a certificate from ACME.
 * If exceeded: It is not ordered; use a second Credential. */
#define HOSTS_MAX 100u

/* Count the failure of each host, and plan an order for the others if that helps. */
static void note_failed_hosts(struct acme_item *i, const struct acme_result *r, int64_t now_ms)
{
    struct buf failed, passed;

    buf_init(&failed, LIMIT_OBJECT_BYTES);
    buf_init(&passed, LIMIT_OBJECT_BYTES);
    buf_add(&failed, i->failed);
    for (size_t k = 0; k < r->host_count; k++)
        acme_add_host(r->hosts[k].failure.n ? &failed : &passed, r->hosts[k].name);
    str_replace(&i->failed, failed.failed ? STR_NONE : buf_str(&failed));
    if (r->is_about_hosts && acme_is_worth_ordering(i, buf_str(&passed), now_ms)) {
        str_replace(&i->subset, buf_str(&passed));
        i->next_ms = i->allowed_ms;
    }
    buf_done(&failed);
    buf_done(&passed);
}

static void on_failure(struct acme_item *i, const struct acme_result *r, const struct err *err,
                       int64_t now_ms)
{
    const bool is_first = i->failing_ms == 0;

    if (is_first)
        i->failing_ms = now_ms;
    str_replace(&i->problem, str_from(err->text));
    i->allowed_ms = now_ms + r->retry_ms;
    i->next_ms = acme_next_attempt_ms(i, now_ms);
    note_failed_hosts(i, r, now_ms);
    log_error("no certificate for Credential %.*s (%.*s), next try in %lld s: %s", STR_ARG(i->name),
              STR_ARG(i->ordered), (long long)(i->next_ms - now_ms) / 1000, err->text);
    if (r->retry_ms > 0 || is_first)
        acme_save(i);
}

static void on_issued(struct acme_item *i, int64_t now_ms)
{
    i->allowed_ms = 0;
    if (i->is_subset) { /* the problem of the other hosts stays, and so does the back-off */
        i->next_ms = acme_next_attempt_ms(i, now_ms);
    } else {
        str_replace(&i->problem, STR_NONE);
        backoff_reset(&i->retry);
        i->next_ms = i->failing_ms = 0;
    }
    if (i->renew_ms <= now_ms) /* a wrong clock must not cause one order after the other */
        i->next_ms = now_ms + CHECK_MS;
    str_replace(&i->directory, i->wanted_directory);
    acme_save(i);
    publish_soon(i->all->server->publish);
    i->is_spreading = true;
    i->response_seq = store_seq(i->all->server->store);
    i->served_by_ms = loop_now_ms(i->all->server->loop) + SERVED_WAIT_MS;
    timer_in(&i->timer, SPREAD_MS);
    log_info("certificate issued credential=%.*s hosts=%.*s", STR_ARG(i->name), STR_ARG(i->hosts));
}

void acme_end_order(struct acme_item *i)
{
    i->order = NULL;
    i->account = key_free(i->account);
    acme_stop_serving(i);
}

static void done(void *arg, const struct acme_result *r)
{
    struct acme_item *i = arg;
    int64_t now_ms = loop_wall_ms(i->all->server->loop);
    struct err bad;

    acme_end_order(i);
    if (r->err || acme_set_certificate(i, i->ordered, r->chain, r->key, &bad))
        on_failure(i, r, r->err ? r->err : &bad, now_ms);
    else
        on_issued(i, now_ms);
    if (i->is_repeated && i->problem.n)
        acme_end_pause(i);
    i->is_repeated = false;
    i->is_unchecked = true;
    task_wake(&i->all->task, NOTE_CHECK);
}

static int start(struct acme_item *i, const struct acme_scope *scope,
                 const struct credential_acme *c, struct err *err)
{
    struct acme_host hosts[HOSTS_MAX] = {0};
    struct acme_order_options o = {.loop = i->all->server->loop,
                                   .resolver = i->all->resolver,
                                   .binding =
                                       acme_binding_find(scope->settings, i->wanted_directory),
                                   .directory = i->wanted_directory,
                                   .email = c->email,
                                   .hosts = hosts,
                                   .serve = acme_serve,
                                   .done = done,
                                   .arg = i};
    struct str list = i->ordered, name;
    struct arena a;

    while (str_next(&list, ',', &name)) {
        if (o.host_count == HOSTS_MAX)
            return err_set(err, ERR_LIMIT,
                           "a certificate has at most %u hosts: use a second Credential",
                           HOSTS_MAX);
        hosts[o.host_count].name = name;
        if (acme_choose_challenge(scope, &hosts[o.host_count++], acme_count_host(i->failed, name),
                                  err))
            return -1;
        /* After a failure records are added in turn, since some providers keep one for a name. */
        if (hosts[o.host_count - 1].challenge == ACME_DNS && i->failed.n == 0)
            o.prepare = acme_prepare;
    }
    key_free(i->account);
    o.account = i->account = acme_find_account(i->all, o.directory, err);
    o.tls = i->account ? web_client_context(c->ca_certificates, err) : NULL;
    if (!o.tls)
        return -1;
    arena_init(&a);
    if (i->chain.n > 0 && !acme_has_other_authority(i))
        o.replaces = acme_renewal_id(i->chain, &a);
    i->order = acme_order_start(&o, err);
    i->ordered_ms = loop_wall_ms(o.loop);
    arena_done(&a);
    tls_context_unref(o.tls);
    return i->order ? 0 : -1;
}

/* List the wanted hosts for which a challenge can be answered, and note why the first other one
 * is left out. */
static void list_fit_hosts(struct acme_item *i, const struct acme_scope *scope, int64_t now_ms,
                           struct buf *out)
{
    struct str list = i->wanted;
    struct acme_host host = {0};
    struct err err, first = {0};

    while (str_next(&list, ',', &host.name)) {
        if (acme_choose_challenge(scope, &host, 0, &err) == 0)
            acme_add_host(out, host.name);
        else if (!first.code && (now_ms >= i->renew_ms || !acme_hosts_cover(i->hosts, host.name)))
            first = err;
    }
    if (first.code && !str_eq(i->unfit, str_from(first.text)))
        log_error("no certificate for Credential %.*s: %s", STR_ARG(i->name), first.text);
    str_replace(&i->unfit, str_from(first.text));
}

/* While other hosts keep failing, renew the certified ones without them: the authority may refuse
 * every order that has such a host. */
static void plan_renewal(struct acme_item *i, struct str fit, int64_t now_ms)
{
    struct buf certified;
    struct str name;

    if (i->subset.n || !i->failing_ms || now_ms < i->renew_ms || now_ms >= i->end_ms ||
        acme_has_other_authority(i) || acme_covers_all(i->hosts, fit))
        return;
    buf_init(&certified, LIMIT_OBJECT_BYTES);
    while (str_next(&fit, ',', &name)) {
        if (acme_hosts_cover(i->hosts, name))
            acme_add_host(&certified, name);
    }
    str_replace(&i->subset, buf_str(&certified));
    buf_done(&certified);
}

void acme_order_if_due(struct acme_item *i, const struct acme_scope *scope,
                       const struct credential_acme *acme, int64_t now_ms)
{
    struct buf fit;
    struct err err;

    buf_init(&fit, LIMIT_OBJECT_BYTES);
    if (acme_has_other_authority(i) || now_ms >= i->renew_ms ||
        !acme_covers_all(i->hosts, i->wanted))
        list_fit_hosts(i, scope, now_ms, &fit); /* which visits all Gateways */
    else
        str_replace(&i->unfit, STR_NONE);
    if (!acme_is_worth_ordering(i, buf_str(&fit), now_ms)) {
        str_replace(&i->problem, STR_NONE);
        str_replace(&i->subset, STR_NONE);
        i->is_unsaved |= i->failing_ms != 0;
        i->failing_ms = 0;
    } else if (now_ms >= i->next_ms) {
        plan_renewal(i, buf_str(&fit), now_ms);
        i->is_subset = i->subset.n > 0;
        str_replace(&i->ordered, i->is_subset ? i->subset : buf_str(&fit));
        str_replace(&i->subset, STR_NONE);
        if (start(i, scope, acme, &err)) {
            if (!str_eq(i->problem, str_from(err.text)))
                log_error("no certificate for Credential %.*s: %s", STR_ARG(i->name), err.text);
            str_replace(&i->problem, str_from(err.text));
            i->next_ms = now_ms + RETRY_MS; /* the authority was not asked: no back-off */
        }
    }
    buf_done(&fit);
}
