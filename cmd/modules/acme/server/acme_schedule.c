/* When a certificate is ordered: renewal, the pause after a failure, and the authority's advice. */
#include "cmd/modules/acme/server/acme_parts.h"

#include "cmd/modules/acme/server/acme_challenge.h"
#include "cmd/modules/acme/server/acme_renewal.h"
#include "mesh/base/random.h"
#include "mesh/kinds/credential.h"
#include "mesh/os/log.h"
#include "proxy/rpc/web_client.h"
#include "proxy/wire/tls.h"

#define RETRY_MIN_MS   1000
#define RETRY_MAX_MS   21600000
#define ASK_MS         21600000 /* between requests for renewal information, by default */
#define ASK_MIN_MS     60000
#define ASK_MAX_MS     86400000
#define STORE_RETRY_MS 5000

/* While a host has no issued certificate, these pauses follow those up to QUICK_MS. Let's
 * Encrypt allows five failed validations of a name in an hour, which leaves the operator some. */
#define URGENT_MIN_MS 840000
#define URGENT_MAX_MS 900000
#define QUICK_MS      120000

/* Let's Encrypt also pauses a name after 1,152 consecutive failures, and forgives one a day. So the
 * pause is at least this part of the time since the first failure, up to a day. */
#define FAILING_PARTS 8
#define DAY_MS        86400000

/* ---- lists of hosts ---- */

void acme_add_host(struct buf *list, struct str host)
{
    buf_printf(list, "%s%.*s", list->n ? "," : "", STR_ARG(host));
}

unsigned acme_count_host(struct str list, struct str host)
{
    unsigned count = 0;
    struct str name;

    while (str_next(&list, ',', &name))
        count += str_eq(name, host);
    return count;
}

bool acme_covers_all(struct str list, struct str hosts)
{
    struct str name;

    while (str_next(&hosts, ',', &name)) {
        if (!acme_hosts_cover(list, name))
            return false;
    }
    return true;
}

/* ---- when to order ---- */

int64_t acme_last_resort_ms(const struct acme_item *i)
{
    return i->end_ms - (i->end_ms - i->start_ms) / 6;
}

bool acme_has_other_authority(const struct acme_item *i)
{
    return i->directory.n > 0 && !str_eq(i->directory, i->wanted_directory);
}

bool acme_is_worth_ordering(const struct acme_item *i, struct str hosts, int64_t now_ms)
{
    struct str wanted = i->wanted, name;

    if (hosts.n == 0)
        return false;
    while (now_ms < acme_last_resort_ms(i) && str_next(&wanted, ',', &name)) {
        if (acme_hosts_cover(i->hosts, name) && !acme_hosts_cover(hosts, name))
            return false;
    }
    return !acme_covers_all(i->hosts, hosts) || acme_has_other_authority(i) ||
           now_ms >= i->renew_ms;
}

/* Does a wanted host lack a valid certificate of the wanted authority? */
static bool is_urgent(const struct acme_item *i, int64_t now_ms)
{
    return now_ms >= i->end_ms || acme_has_other_authority(i) ||
           !acme_covers_all(i->hosts, i->wanted);
}

/* A certificate that is due gets several attempts before it ends. */
static int64_t least_pause_ms(const struct acme_item *i, int64_t now_ms)
{
    int64_t span_ms = i->failing_ms ? now_ms - i->failing_ms : 0;

    if (now_ms >= i->renew_ms && now_ms < i->end_ms)
        span_ms = MIN(span_ms, i->end_ms - now_ms);
    return MIN(span_ms / FAILING_PARTS, DAY_MS);
}

int64_t acme_next_attempt_ms(struct acme_item *i, int64_t now_ms)
{
    int64_t first_ms = i->chain.n ? MIN(RETRY_MS, (i->end_ms - i->start_ms) / 48) : RETRY_MS;
    int64_t due_ms = i->renew_ms > now_ms ? i->renew_ms : acme_last_resort_ms(i), at_ms;

    i->retry.first_ms = MAX(first_ms, RETRY_MIN_MS);
    i->retry.max_ms = RETRY_MAX_MS;
    at_ms = now_ms + backoff_next_ms(&i->retry);
    if (is_urgent(i, now_ms) && at_ms - now_ms > QUICK_MS)
        at_ms = now_ms + URGENT_MIN_MS + (int64_t)(random_u64() % (URGENT_MAX_MS - URGENT_MIN_MS));
    at_ms = MAX(at_ms, now_ms + least_pause_ms(i, now_ms));
    return MAX(due_ms > now_ms ? MIN(at_ms, due_ms) : at_ms, i->allowed_ms);
}

void acme_end_pause(struct acme_item *i)
{
    i->next_ms = i->allowed_ms;
    str_replace(&i->subset, STR_NONE);
    str_replace(&i->failed, STR_NONE);
}

int64_t acme_next_check_ms(const struct acme_item *i, int64_t now_ms)
{
    const int64_t moments[] = {i->next_ms, i->renew_ms, acme_last_resort_ms(i), i->ask_ms};
    int64_t next_ms = now_ms + (i->is_unsaved || i->response.n ? STORE_RETRY_MS : CHECK_MS);

    for (size_t k = 0; k < COUNT(moments); k++)
        next_ms = moments[k] > now_ms ? MIN(next_ms, moments[k]) : next_ms;
    return next_ms;
}

/* ---- renewal information ---- */

static void follow_advice(struct acme_item *i, int64_t renew_ms, int64_t now_ms)
{
    if (!i->was_advised)
        i->due_at_once = renew_ms <= now_ms ? i->due_at_once + 1 : 0;
    i->was_advised = true;
    renew_ms = MIN(renew_ms, acme_last_resort_ms(i));
    if (renew_ms == i->renew_ms)
        return;
    /* An authority that calls every new certificate due must not cause one order after another. */
    if (i->due_at_once > 1 && renew_ms <= now_ms && i->renew_ms > now_ms)
        i->next_ms = MAX(i->next_ms, MIN(now_ms + RETRY_MAX_MS, i->renew_ms));
    i->renew_ms = renew_ms;
    log_info("the authority advises to renew the certificate of Credential %.*s in %lld s",
             STR_ARG(i->name), (long long)MAX(renew_ms - now_ms, 0) / 1000);
}

static void on_advice(void *arg, int64_t renew_ms, int64_t retry_ms, const struct err *err)
{
    struct acme_item *i = arg;
    int64_t now_ms = loop_wall_ms(i->all->server->loop);

    i->query = NULL;
    i->ask_ms = now_ms +
                (retry_ms ? MIN(MAX(retry_ms, ASK_MIN_MS), ASK_MAX_MS) : (err ? CHECK_MS : ASK_MS));
    if (err)
        log_warn("no renewal information for Credential %.*s: %s", STR_ARG(i->name), err->text);
    else if (renew_ms > 0)
        follow_advice(i, renew_ms, now_ms);
    /* A check visits all Credentials, so one serves for a whole series of answers. */
    if (i->all->queries.running <= 1 || i->renew_ms <= now_ms)
        task_wake(&i->all->task, NOTE_CHECK);
}

void acme_ask_for_advice(struct acme_item *i, const struct credential_acme *c, int64_t now_ms)
{
    struct acme_renewal_options o = {.queue = &i->all->queries,
                                     .loop = i->all->server->loop,
                                     .resolver = i->all->resolver,
                                     .directory = i->directory,
                                     .done = on_advice,
                                     .arg = i};
    struct arena a;
    struct err err;

    if (i->query || i->is_unverified || now_ms < MAX(i->ask_ms, i->allowed_ms) ||
        now_ms >= i->end_ms || !str_eq(i->directory, i->wanted_directory))
        return;
    i->ask_ms = now_ms + ASK_MS;
    arena_init(&a);
    o.id = acme_renewal_id(i->chain, &a);
    if (o.id.n > 0) {
        o.tls = web_client_context(c->ca_certificates, &err);
        i->query = o.tls ? acme_renewal_start(&o) : NULL;
        if (!i->query)
            on_advice(i, 0, 0, &err);
        tls_context_unref(o.tls);
    }
    arena_done(&a);
}
