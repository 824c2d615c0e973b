/* Puts configuration into force: compiles commits and local changes, and applies the snapshot. */
#include "cmd/agent/agent_private.h"

#include <string.h>

#include "cmd/agent/capture/capture.h"
#include "cmd/agent/certs/certs.h"
#include "cmd/agent/dns/names.h"
#include "cmd/agent/endpoints.h"
#include "cmd/agent/health/drains.h"
#include "cmd/agent/health/health.h"
#include "cmd/agent/health/withdrawals.h"
#include "cmd/agent/host/groups.h"
#include "cmd/agent/host/host_setup.h"
#include "cmd/agent/host/programs.h"
#include "cmd/agent/link/link.h"
#include "cmd/agent/local/host_problems.h"
#include "cmd/agent/lookup/endpoint_names.h"
#include "cmd/agent/lookup/issuers.h"
#include "cmd/agent/lookup/tls_files.h"
#include "cmd/agent/ports/container_guard.h"
#include "cmd/agent/ports/moves.h"
#include "cmd/agent/restart/handover.h"
#include "cmd/agent/restart/report.h"
#include "cmd/agent/state/cache.h"
#include "cmd/agent/state/coverage.h"
#include "cmd/agent/state/default_caller.h"
#include "cmd/agent/state/former_addresses.h"
#include "cmd/agent/state/reserve.h"
#include "cmd/agent/state/subscriptions.h"
#include "cmd/agent/state/uplink.h"
#include "mesh/base/buf.h"
#include "mesh/base/limits.h"
#include "mesh/base/mem.h"
#include "mesh/catalog/listing.h"
#include "mesh/catalog/service_table.h"
#include "mesh/compile/compile.h"
#include "mesh/compile/unknown.h"
#include "mesh/os/log.h"
#include "mesh/os/problems.h"
#include "proxy/proxy.h"
#include "proxy/worker/people.h"

#define SAVE_MS         100 /* after a change, so that a burst is written once */
#define SAVE_AGAIN_MS   5000
#define HOSTS_RETURN_MS 20000   /* see BACKOFF_OUTAGE_MS */
#define IDLE_CHECK_MS   3600000 /* of subscriptions */

void agent_note_ready(struct agent *a)
{
    if (a->state.is_ready || !a->state.snapshot || certs_are_awaited(a->parts.certs) ||
        (a->state.capture && capture_state(a->state.capture) == CAPTURE_UNDER_WAY))
        return;
    a->state.is_ready = true;
    link_report_soon(a->parts.link);
    report_soon(a->report);
    log_info("serving revision=%llu services=%zu", (unsigned long long)a->state.revision,
             a->state.catalog.service_count + service_table_count(a->state.catalog.known));
}

/* Once for each change of them: commits come often, with the same ones. */
static void tell_warnings(struct agent *a, const struct findings *f)
{
    uint8_t digest[HASH_BYTES];
    struct buf text;

    buf_init(&text, LIMIT_RESOURCE_BYTES);
    findings_json(f, SEVERITY_WARNING, &text);
    hash_sha256(buf_str(&text), digest);
    buf_done(&text);
    if (hash_eq(digest, a->warned))
        return;
    memcpy(a->warned, digest, sizeof(digest));
    for (const struct finding *x = f->first; x; x = x->next) {
        if (x->severity == SEVERITY_WARNING)
            log_warn("%.*s%s%.*s", STR_ARG(x->object), x->object.n ? ": " : "", STR_ARG(x->detail));
    }
}

static bool takes_all(const struct agent_state *a, const struct catalog *c)
{
    const struct outbound_rule rule = compile_capture_rule(c, &a->self);

    return a->settings.capture &&
           (a->settings.outbound_capture == OUTBOUND_CAPTURE_ALL || rule.refuses || rule.proxy);
}

static struct snapshot *build(struct agent *a, const struct catalog *c, struct findings *f)
{
    struct snapshot *s;

    issuers_update(a->issuers, c);
    a->state.self.issuer_keys = issuers_keys(a->issuers);
    endpoint_names_update(a->endpoint_names, c);
    a->state.self.name_addresses = endpoint_names_found(a->endpoint_names);
    if (a->former_addresses)
        a->state.self.former_addresses = former_addresses_update(a->former_addresses, c);
    a->state.self.takes_all = takes_all(&a->state, c);
    s = compile(c, moves_judge(a->state.moves, c), a->state.snapshot, f);
    if (!s || programs_follow(a->programs, s, c, f))
        return snapshot_unref(s);
    moves_commit(a->state.moves);
    tls_files_need(a->parts.tls_files, s);
    withdrawals_follow(a->state.withdrawals); /* before the first call */
    proxy_apply(a->state.proxy, s);
    tls_files_keep(a->parts.tls_files, s);
    return s;
}

/* Services that decide on requests, and an egress proxy, are needed before the first one comes. */
static void subscribe_ahead(struct agent *a, const struct snapshot *s)
{
    if (s->unknown && s->unknown->is_pending)
        agent_request_service(a, s->unknown->service);
    for (size_t i = 0; i < s->listener_count; i++) {
        const struct listener *l = s->listeners[i];

        for (size_t k = 0; k < l->authorizer_count; k++) {
            if (l->authorizers[k].pending.n > 0)
                agent_request_service(a, l->authorizers[k].pending);
        }
    }
}

static void adopt(struct agent *a, struct snapshot *s)
{
    host_changes_unsettle(&a->changes);
    problem_clear(&a->not_built);
    concurrency_follow(&a->concurrency, &a->state.settings, s->telemetry.concurrency);
    subscribe_ahead(a, s);
    access_log_follow(&a->access_log, s);
    snapshot_unref(a->state.snapshot);
    a->state.snapshot = s;
    agent_apply_host(a);
    agent_tell_modules(&a->state, MODULE_SNAPSHOT);
    timer_in(&a->save_timer, a->is_save_awaited ? 0 : SAVE_MS);
}

/* A server that was cut off has lost the other hosts too, and they return one by one. */
void agent_follow_listings(struct agent *a)
{
    const struct self *self = &a->state.self;
    const struct caller caller = model_caller(self->services, self->service_count, self->ns);
    const int64_t back_ms = a->state.uplink ? a->state.uplink->back_ms : 0;
    const bool awaits_hosts = back_ms && loop_now_ms(a->state.loop) < back_ms + HOSTS_RETURN_MS;
    struct listings *before = a->state.listings;

    if (awaits_hosts)
        timer_set(&a->listings_timer, back_ms + HOSTS_RETURN_MS);
    a->state.listings = listings_read(&a->state.held, caller.ns, before, awaits_hosts);
    if (a->state.listings != before) {
        agent_tell_modules(&a->state, MODULE_LISTINGS);
        if (a->parts.names)
            names_follow_listings(a->parts.names);
    }
    part_unref(before);
}

static int read_catalog(const struct resources *r, struct str epoch, uint64_t revision,
                        struct catalog *c, struct findings *f)
{
    catalog_init(c);
    c->revision = revision;
    c->epoch = arena_str(&c->arena, epoch);
    return catalog_read(r, c, f);
}

/* With the endpoints that have come since, and with what is borrowed from the reserve. */
static void renew_catalog(struct agent *a, struct findings *f)
{
    struct resources all;
    struct catalog c;
    bool has_fallback;
    int rc;

    if (!a->catalog_is_old)
        return;
    has_fallback = reserve_complete(a->state.reserve, &a->state.held, &all);
    rc = read_catalog(has_fallback ? &all : &a->state.held, str_from(a->state.epoch),
                      a->state.revision, &c, f);
    if (has_fallback)
        resources_done(&all);
    if (rc) {
        catalog_done(&c);
        return;
    }
    catalog_done(&a->state.catalog);
    a->state.catalog = c;
    a->catalog_is_old = false;
}

void agent_read_catalog_again(struct agent *a)
{
    struct findings ignored;
    struct arena arena;

    arena_init(&arena);
    findings_init(&ignored, &arena);
    renew_catalog(a, &ignored);
    arena_done(&arena);
}

void agent_review_former_addresses(struct agent *a)
{
    if (a->former_addresses && former_addresses_review(a->former_addresses))
        agent_compile_again(a);
}

/* Calls to the addresses of other hosts come here, or no longer do. */
static void redirect_members(struct agent *a)
{
    agent_read_catalog_again(a);
    agent_review_former_addresses(a);
    agent_refresh_capture(a);
}

int agent_commit_endpoints(struct agent *a, struct resources *r, struct str epoch,
                           uint64_t revision)
{
    struct resources changed;
    struct findings f;
    struct arena arena;
    bool members_move, has_roles = false;
    int rc = -1;

    arena_init(&arena);
    findings_init(&f, &arena);
    resources_init(&changed);
    if (a->state.snapshot && a->state.epoch && str_eq(epoch, str_from(a->state.epoch)) &&
        endpoints_alone(&a->state.held, r, &changed))
        rc = endpoints_apply(&a->state, &changed, &has_roles, &f);
    members_move = endpoints_move_members(&changed);
    resources_done(&changed);
    arena_done(&arena);
    if (rc)
        return -1;
    resources_done(&a->state.held);
    a->state.held = *r;
    a->state.revision = revision;
    a->catalog_is_old = true;
    names_follow_endpoints(a->parts.names);
    agent_follow_listings(a);
    if (members_move)
        redirect_members(a);
    if (has_roles) /* predecessors have the connections of pools, and read what is saved */
        timer_in(&a->save_timer, 0);
    else if (a->save_timer.at_ms == 0)
        timer_in(&a->save_timer, SAVE_AGAIN_MS);
    return 0;
}

void agent_apply_services(struct agent *a, bool is_offer_new)
{
    agent_rebuild_self(a);
    agent_compile_again(a);
    agent_refresh_capture(a); /* ports are closed even if nothing could be compiled */
    drains_follow_services(a->parts.drains);
    agent_tell_modules(&a->state, MODULE_SERVICES);
    if (!is_offer_new)
        return;
    host_setup_check(a->parts.host_setup);
    health_follow(a->parts.health);
    agent_tell_modules(&a->state, MODULE_OFFER);
    if (a->parts.link)
        link_register(a->parts.link);
    if (a->parts.certs)
        certs_request_missing(a->parts.certs);
}

void agent_apply_containers(struct agent *a)
{
    bool has_new_ports;

    if (a->state.is_stopping || a->state.is_replaced)
        return;
    if (agent_update_services(a))
        agent_apply_services(a, true);
    has_new_ports = container_guard_refresh(a->parts.container_guard);
    /* They show the addresses of containers that no runtime lists. */
    if (has_new_ports && agent_update_services(a))
        agent_apply_services(a, true);
    if (has_new_ports || agent_is_capture_due(a))
        agent_refresh_capture(a);
}

/* An application on loopback is looked for only once there are rules, which keep it private. */
static void enable_loopback_apps(struct agent *a)
{
    if (a->loopback_apps.is_enabled || !a->state.capture || a->standalone)
        return;
    a->loopback_apps.is_enabled = true;
    if (agent_find_applications(a))
        agent_rebuild_self(a);
}

/* The proxy needs these rules for calls that do not name the entry: proxy/upstream/entry_port.h. */
static void subscribe_to_entries(struct agent_state *a)
{
    const struct catalog *c = &a->catalog;

    if (!a->capture)
        return;
    for (size_t i = 0; i < c->service_count; i++) {
        const struct service *s = c->services[i];

        if (service_has_no_address(s) && a->subscriptions.count < LIMIT_SUBSCRIPTIONS / 2 &&
            subscriptions_is_awaited(a, s->key))
            (void)subscriptions_use(a, s->key); /* the state is saved anyway */
    }
}

int agent_commit_catalog(struct agent *a, struct catalog *c, struct findings *f)
{
    const size_t problem_count = a->parts.warnings.problems.count;
    struct snapshot *s;

    enable_loopback_apps(a);
    s = build(a, c, f);
    if (!s)
        return -1;
    mem_free(a->state.epoch);
    a->state.epoch = str_dup(c->epoch);
    a->state.revision = c->revision;
    catalog_done(&a->state.catalog);
    a->state.catalog = *c;
    a->catalog_is_old = false;
    reserve_end_fallback(a->state.reserve);
    (void)subscriptions_drop_missing(&a->state); /* the state is saved anyway */
    subscribe_to_entries(&a->state);
    adopt(a, s);
    agent_note_ready(a);
    tell_warnings(a, f);
    host_problems_set_warnings(&a->parts, f);
    if (a->parts.warnings.problems.count < problem_count) /* before the acknowledgement */
        link_send_problems(a->parts.link);
    if (groups_expand(a->parts.groups))
        agent_apply_services(a, true);
    else /* the services of groups were made anew */
        loopback_apps_apply(&a->loopback_apps, model_local_address(&a->state.self),
                            &a->state.local);
    return 0;
}

int agent_compile_commit(struct agent *a, struct resources *r, struct str epoch, uint64_t revision,
                         struct findings *f)
{
    const bool is_new_revision = revision != a->state.revision;
    int64_t save_ms = a->save_timer.at_ms;
    struct catalog c;

    moves_take_selectors(a->state.moves, r);
    if (read_catalog(r, epoch, revision, &c, f) || agent_commit_catalog(a, &c, f)) {
        moves_take_selectors(a->state.moves, &a->state.held);
        catalog_done(&c);
        return -1;
    }
    if (cache_can_wait(&a->state.held, r)) {
        timer_set(&a->save_timer, save_ms ? save_ms : loop_now_ms(a->state.loop) + SAVE_AGAIN_MS);
    } else if (a->parts.link && (handover_begin_sync(a->handover) || is_new_revision)) {
        a->is_save_awaited = true;
        timer_in(&a->save_timer, 0);
    }
    resources_done(&a->state.held);
    a->state.held = *r;
    coverage_take_selectors(a->state.coverage, r);
    agent_follow_listings(a);
    return 0;
}

bool agent_is_in_force(const struct agent *a)
{
    return !a->is_save_awaited && !handover_is_syncing(a->handover) &&
           !(a->state.capture && capture_state(a->state.capture) == CAPTURE_UNDER_WAY);
}

void agent_acknowledge(struct agent *a)
{
    if (agent_is_in_force(a))
        link_acknowledge(a->parts.link);
}

int agent_take_commit(struct agent *a, struct resources *r, struct str epoch, uint64_t revision,
                      struct findings *f)
{
    if (!coverage_confirm(a->state.coverage))
        return agent_commit_endpoints(a, r, epoch, revision)
                   ? agent_compile_commit(a, r, epoch, revision, f)
                   : 0;
    agent_rebuild_self(a);
    if (agent_compile_commit(a, r, epoch, revision, f) == 0) {
        certs_request_missing(a->parts.certs); /* for tentative services, which are served now */
        link_report_soon(a->parts.link);
        return 0;
    }
    coverage_revert(a->state.coverage);
    agent_rebuild_self(a);
    return -1;
}

void agent_compile_again(struct agent *a)
{
    struct findings f;
    struct arena arena;
    struct snapshot *s;
    struct err err;

    if (!a->state.snapshot)
        return;
    arena_init(&arena);
    findings_init(&f, &arena);
    renew_catalog(a, &f);
    s = build(a, &a->state.catalog, &f);
    if (s) {
        adopt(a, s);
        agent_follow_listings(a); /* the callers' namespace may have changed */
        host_problems_set_warnings(&a->parts, &f);
    } else if (findings_err(&f, &err)) {
        log_error("the change of own services cannot be built, keeping what runs: %s", err.text);
        problem_raise(
            &a->not_built, PROBLEM_NOT_BUILT,
            "a change on this host is not in force: %s; correct that document, or undo the change",
            err.text);
    }
    arena_done(&arena);
}

void agent_take_addresses(void *arg, struct str name)
{
    struct agent *a = arg;

    if (!name.n) {
        agent_compile_again(a);
    } else if (a->state.snapshot) {
        agent_read_catalog_again(a);
        endpoints_apply_name(&a->state, name);
        names_follow_endpoints(a->parts.names);
    }
}

void agent_request_service(struct agent *a, struct str key)
{
    default_caller_note_call(a->state.default_caller);
    if (subscriptions_use(&a->state, key))
        timer_in(&a->save_timer, SAVE_MS);
    reserve_need(a->state.reserve, key);
}

void agent_drop_idle_subscriptions(struct agent *a)
{
    int64_t now_ms = loop_now_ms(a->state.loop);

    if (now_ms - a->idle_checked_ms < IDLE_CHECK_MS)
        return;
    EACH_MODULE (m, &a->state, needs_subscriptions) {
        if (m->hooks->needs_subscriptions(m->self))
            return;
    }
    a->idle_checked_ms = now_ms;
    if (subscriptions_drop_idle(&a->state))
        timer_in(&a->save_timer, SAVE_MS);
}

void agent_apply_fallback(struct agent *a)
{
    const struct snapshot *before = a->state.snapshot;

    a->catalog_is_old = true;
    agent_compile_again(a);
    if (a->state.snapshot != before && !a->catalog_is_old)
        return;
    log_error("the rules in the reserve cannot be used, waiting for a server");
    reserve_end_fallback(a->state.reserve);
    a->catalog_is_old = true;
    agent_compile_again(a);
}

void agent_need_service(void *arg, struct str key)
{
    struct agent *a = arg;

    if (!str_eq(key, STR(PEOPLE_KEY)))
        agent_request_service(a, key);
    else if (programs_expect_people(a->programs))
        agent_compile_again(a);
}

void agent_need_name(void *arg, struct str name)
{
    const struct agent *a = arg;

    endpoint_names_request(a->endpoint_names, name);
}

void agent_need_keys(void *arg, struct str source)
{
    const struct agent *a = arg;

    issuers_refresh(a->issuers, source);
}

void agent_give_addresses(void *arg, struct str name, const struct addr *addrs, size_t count)
{
    const struct agent *a = arg;

    proxy_set_name(a->state.proxy, name, addrs, count);
}
