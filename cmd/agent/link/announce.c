/* What the agent reports without being asked: the hello, its services, its problems and its
 * callers. */
#include "cmd/agent/certs/certs.h"
#include "cmd/agent/health/drains.h"
#include "cmd/agent/health/health.h"
#include "cmd/agent/health/withdrawals.h"
#include "cmd/agent/link/member_callers.h"
#include "cmd/agent/link/session.h"
#include "cmd/agent/ports/ssh_ports.h"
#include "cmd/agent/state/coverage.h"
#include "cmd/agent/state/default_caller.h"
#include "cmd/agent/state/transition.h"
#include "mesh/base/limits.h"
#include "mesh/base/mem.h"
#include "mesh/catalog/role_holder.h"
#include "mesh/catalog/service_table.h"
#include "mesh/os/news.h"
#include "mesh/os/problems.h"
#include "pki/library.h"
#include "proxy/proxy.h"
#include "proxy/wire/tls.h"
#include "proxy/worker/plaintext.h"

#define REPORT_MS 5000 /* between looks for something that the server does not know yet */
#define NEWS_MS   500  /* from a change to its report; others usually follow */
/* A server closes the session of a host that registers more than 60 times in a minute. These allow
 * 59, and link_withdraw() needs one. */
#define REGISTER_BURST  16
#define REGISTER_GAP_MS 1400

#define CAPTURE_POLL_MS 20

/* Do calls to the host's own address get mutual TLS? They come here, and there is a certificate for
 * them. */
static bool is_member(const struct link *l, const struct local_service *s)
{
    const struct agent_state *a = l->agent;

    if (coverage_leaves_alone(a->coverage, s))
        return false;
    for (size_t i = 0; i < a->self.service_count; i++) {
        const struct local_service *own = &a->self.services[i];

        if (str_eq(own->name, s->name) && str_eq(own->ns, s->ns))
            return !s->is_gateway && certs_has(l->options.certs, own->identity);
    }
    return false;
}

static size_t count_members(const struct link *l)
{
    const struct agent_state *a = l->agent;
    size_t n = 0;

    for (size_t i = 0; i < a->local.service_count; i++)
        n += is_member(l, &a->local.services[i]);
    return n;
}

static void write_service(const struct link *l, struct local_service s,
                          const struct promotion *promotion, struct json_writer *w)
{
    if (s.is_member &&
        s.listen.family == 0) { /* what comes to the port is captured, whatever the address */
        s.other_addresses = l->agent->self.addresses;
        s.other_address_count = l->agent->self.address_count;
    }
    /* Calls to such a service keep their destination, so callers must dial its address. */
    if (s.consul.n && s.port && !addr_same_ip(&s.app, model_local_address(&l->agent->self)))
        s.listen = s.app;
    sync_write_claim(&s, promotion, json_slot(w, NULL));
}

/* Is its port closed for as long as the server holds back its rules? */
static bool lacks_rules(const struct link *l, const struct local_service *s)
{
    return l->uplink.is_diverged && coverage_of_port(l->agent->coverage, s) != COVERAGE_KNOWN;
}

/* `serves`: what is in force takes calls. */
static void write_services(struct link *l, bool serves, struct json_writer *w)
{
    struct transition *t = l->agent->transition;
    struct local_service former = {0};
    struct arena labels;

    withdrawals_follow(l->agent->withdrawals);
    transition_on_sent(t, ++l->uplink.offers_sent);
    l->members = 0;
    arena_init(&labels);
    json_array(w, "services");
    for (size_t i = 0; i < l->agent->local.service_count; i++) {
        struct local_service s = l->agent->local.services[i];
        struct promotion promotion;
        bool is_exclusive;

        if (ssh_ports_conflict(l->options.ssh_ports, &s))
            continue;
        default_caller_mark(l->agent->default_caller, &s, &labels);
        is_exclusive = health_offer(l->options.health, &s, &promotion);
        s.is_deploying = agent_effect_on(l->agent, &s) >= EFFECT_SETS_ASIDE ||
                         drains_is_announced(l->options.drains, &s);
        s.is_member = serves && is_member(l, &l->agent->local.services[i]);
        if (s.withdrawn.n == 0 && ((s.is_tentative && !s.is_member) || lacks_rules(l, &s)))
            s.withdrawn = STR(WITHDRAWN_UNCHECKED);
        l->members += s.is_member;
        if (transition_register(t, &s, &former, &labels)) {
            former.is_member = serves && is_member(l, &former);
            if (former.withdrawn.n == 0 && drains_has(l->options.drains, &former))
                former.withdrawn = STR(WITHDRAWN_DRAINED);
            write_service(l, former, NULL, w);
        }
        s.is_refusing |=
            model_is_gateway(&s) ||
            (s.withdrawn.n > 0 ? withdrawals_refuses(l->agent->withdrawals, &s) : is_exclusive);
        write_service(l, s, is_exclusive ? &promotion : NULL, w);
    }
    for (size_t i = 0; transition_former_port(t, i); i++) {
        former = *transition_former_port(t, i);
        if (transition_register_port(t, &former, &labels))
            write_service(l, former, NULL, w);
    }
    for (size_t i = 0; i < l->agent->listed_count; i++) {
        struct local_service s = l->agent->listed[i];

        s.withdrawn = health_withdrawn(l->options.health, &s);
        sync_write_registration(&s, json_slot(w, NULL));
    }
    json_end(w);
    arena_done(&labels);
}

static void send_leaving(struct link *l)
{
    struct buf b;
    struct json_writer w = link_begin_message(&b, MESSAGE_LEAVING);

    json_flag(&w, "shutdown", l->agent->is_host_stopping);
    link_end_message(l, &w);
    if (l->up)
        stamp_set_stopped(&l->stamp, true);
}

static void send_hello(struct link *l)
{
    const struct agent_state *a = l->agent;
    const struct map_entry *e;
    char at[ADDR_TEXT_MAX];
    struct buf b;
    struct json_writer w = link_begin_message(&b, MESSAGE_HELLO);

    json_cstr(&w, "version", WEFT_VERSION);
    json_cstr(&w, "tlsLibrary", pki_library());
    message_write_features(&w);
    json_cstr(&w, "host", a->member.host_id);
    json_bool(&w, "hybridGroup", tls_has_hybrid_group());
    if (!addr_is_loopback(&a->self.address)) {
        json_cstr(&w, "address", addr_format_ip(&a->self.address, at));
        json_bool(&w, "addressIsSet",
                  a->settings.address.family || a->settings.network.n || l->is_back);
    }
    json_str_if(&w, "network", a->settings.network);
    json_uint(&w, "metricsPort",
              addr_is_loopback(&a->settings.metrics) ? 0 : a->settings.metrics.port);
    json_flag(&w, "listings", a->settings.serves_listings);
    json_flag(&w, "started", !l->stamp.is_followed);
    json_flag(&w, "stopped", l->stamp.has_stopped);
    commit_write_state(l, &w);
    json_array(&w, "subscriptions");
    for (size_t i = 0; (e = map_each(&a->subscriptions, &i));)
        json_str(&w, NULL, e->key);
    json_end(&w);
    /* A configuration from the disk was in force before, and other hosts rely on it. */
    write_services(l, a->snapshot != NULL, &w);
    link_end_message(l, &w);
}

void link_send_problems(struct link *l)
{
    struct json_writer w;
    int64_t expiry_ms;
    struct buf b;

    if (!l || !l->up)
        return;
    l->problem_changes = problems_changes();
    w = link_begin_message(&b, MESSAGE_PROBLEMS);
    json_cstr(&w, "capture", l->agent->capture ? capture_backend(l->agent->capture) : "off");
    expiry_ms = certs_earliest_ms(l->options.certs);
    if (expiry_ms < INT64_MAX)
        json_time(&w, "certificateNotAfter", expiry_ms);
    else
        json_cstr(&w, "certificateNotAfter", "");
    l->options.write_problems(l->agent->owner, &w);
    drains_json(l->options.drains, json_slot(&w, "drains"));
    json_end(&w);
    if (str_eq(buf_str(&b), str_from(l->told_problems))) {
        buf_done(&b);
        return;
    }
    mem_free(l->told_problems);
    l->told_problems = str_dup(buf_str(&b));
    link_send(l, &b);
}

void announce_session(struct link *l)
{
    timer_in(&l->report, 0);
    l->callers_reported = 0;
    l->members_reported = (struct member_report){0};
    l->has_reported = false;
    coverage_on_hello(l->agent->coverage);
    send_hello(l);
    if (drains_is_shutdown(l->options.drains))
        send_leaving(l);
    mem_free(l->told_problems);
    l->told_problems = NULL;
    link_send_problems(l);
    agent_tell_modules(l->agent, MODULE_SESSION);
}

/* Whom STRICT would refuse (proxy/worker/plaintext.h). The first report is sent even if it is
 * empty: then the server knows that there is nobody. */
static void report_callers(struct link *l)
{
    size_t count;
    struct plaintext_caller *list = plaintext_read(
        proxy_plaintext(l->agent->proxy), l->callers_reported, &count, &l->callers_reported);
    int64_t now_ms = loop_wall_ms(l->agent->loop);
    char text[ADDR_TEXT_MAX];
    struct json_writer w;
    struct buf b;

    if (!list && l->has_reported)
        return;
    l->has_reported = true;
    w = link_begin_message(&b, MESSAGE_PLAINTEXT);
    json_array(&w, "callers");
    for (size_t i = 0; list && i < count; i++) {
        json_object(&w, NULL);
        json_cstr(&w, "address", addr_format_ip(&list[i].at, text));
        json_uint(&w, "port", list[i].at.port);
        json_uint(&w, "open", list[i].open);
        json_uint(&w, "older", list[i].older);
        json_int(&w, "agoMs", MAX(now_ms - list[i].last_ms, (int64_t)0));
        json_flag(&w, "mutual", list[i].is_mutual);
        json_flag(&w, "mutualLast", list[i].was_mutual_last);
        json_end(&w);
    }
    json_end(&w);
    mem_free(list);
    link_end_message(l, &w);
}

static void report_members(struct link *l)
{
    struct buf b;

    buf_init(&b, LIMIT_SYNC_FRAME_BYTES);
    if (member_callers_write(l->agent->proxy, &l->members_reported, loop_now_ms(l->agent->loop),
                             &b))
        link_send(l, &b);
    else
        buf_done(&b);
}

void announce_news(struct link *l)
{
    int64_t at_ms = loop_now_ms(l->agent->loop) + NEWS_MS;

    watch_want(&l->news, false, false);
    if (l->report.at_ms > at_ms)
        timer_set(&l->report, at_ms);
}

bool link_owes_registration(const struct link *l)
{
    return l && l->agent->is_ready && !l->withdrawn && count_members(l) != l->members;
}

void announce_changes(struct link *l)
{
    timer_every(&l->report, REPORT_MS);
    news_await();
    watch_want(&l->news, true, false);
    report_callers(l);
    report_members(l);
    if (link_owes_registration(l))
        link_register(l);
    if (l->problem_changes != problems_changes())
        link_send_problems(l);
}

/* Take one registration from the allowance. If there is none, link_register() is called again when
 * there is. */
static bool take_allowance(struct link *l)
{
    const int64_t now_ms = loop_now_ms(l->agent->loop);
    const int64_t due_ms = l->paced_ms - (int64_t)REGISTER_GAP_MS * (REGISTER_BURST - 1);

    if (now_ms < due_ms) {
        timer_set(&l->pace, due_ms);
        return false;
    }
    timer_stop(&l->pace);
    l->paced_ms = MAX(l->paced_ms, now_ms) + REGISTER_GAP_MS;
    return true;
}

void link_register(struct link *l)
{
    struct buf b;
    struct json_writer w;

    l->uplink.is_registering = true;
    if (!l->up)
        return;
    if (drains_is_shutdown(l->options.drains)) { /* the server would ignore the services */
        send_leaving(l);
        return;
    }
    if (transition_awaits_capture(l->agent->transition)) {
        timer_in(&l->pace, CAPTURE_POLL_MS);
        return;
    }
    if (coverage_needs_session(l->agent->coverage)) {
        task_wake(&l->task, NOTE_RENEW);
        return;
    }
    if (!take_allowance(l))
        return;
    coverage_on_register(l->agent->coverage);
    w = link_begin_message(&b, MESSAGE_REGISTER);
    /* While iptables is still at work after a restart, what the hello has said stays true. */
    write_services(l, l->agent->is_ready || l->members > 0, &w);
    link_end_message(l, &w);
}

void link_report_soon(struct link *l)
{
    if (l && l->up)
        timer_in(&l->report, 0);
}

void link_withdraw(struct link *l)
{
    l->withdrawn = true;
    send_leaving(l);
}
