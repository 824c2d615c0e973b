/* Decode a message from the server and pass it to the part that it concerns. */
#include <stdio.h>

#include "cmd/agent/certs/certs.h"
#include "cmd/agent/certs/revoked_hosts.h"
#include "cmd/agent/health/drains.h"
#include "cmd/agent/link/membership.h"
#include "cmd/agent/link/pages.h"
#include "cmd/agent/link/requests.h"
#include "cmd/agent/link/session.h"
#include "cmd/agent/state/coverage.h"
#include "cmd/agent/state/reserve.h"
#include "mesh/base/limits.h"
#include "mesh/base/mem.h"
#include "mesh/format/json.h"
#include "mesh/os/log.h"

static void take_name(struct link *l, struct str name)
{
    struct agent_state *a = l->agent;
    struct err err;

    if (name.n == 0 || str_eq(name, str_from(a->member.name)))
        return;
    log_info("this host has another name was=%s now=%.*s", a->member.name, STR_ARG(name));
    mem_free(a->member.name);
    a->member.name = str_dup(name);
    a->self.host = str_from(a->member.name);
    if (agent_member_write(a->settings.state_dir, &a->member, &err))
        log_warn("the new name is not kept, the server will say it again: %s", err.text);
    agent_notify(a, AGENT_INPUTS_CHANGED);
}

static void take_namespace(struct link *l, struct str ns)
{
    struct agent_state *a = l->agent;
    char *former = a->member.ns;
    struct err err;

    if (str_eq(ns, str_from(former)))
        return;
    log_info("this host calls in another namespace was=%s now=%.*s", former, STR_ARG(ns));
    a->member.ns = str_dup(ns);
    if (agent_member_write(a->settings.state_dir, &a->member, &err))
        log_warn("the new namespace is not kept, the server will say it again: %s", err.text);
    agent_notify(a, AGENT_NAMESPACE_CHANGED);
    mem_free(former);
}

static void take_common_services(struct link *l, const struct node *list)
{
    struct agent_state *a = l->agent;
    struct err err;

    if (!list || str_eq(list->text, str_from(a->member.common_services)))
        return;
    mem_free(a->member.common_services);
    a->member.common_services = str_dup(list->text);
    if (agent_member_write(a->settings.state_dir, &a->member, &err))
        log_warn("the common services are not kept, the server will say them again: %s", err.text);
    agent_notify(a, AGENT_INPUTS_CHANGED);
    agent_notify(a, AGENT_OFFER_CHANGED);
}

/* The server asks what this host has seen of the traffic, or for a page. */
static void answer_requests(struct link *l, const struct node *msg)
{
    struct buf b;

    buf_init(&b, LIMIT_SYNC_FRAME_BYTES);
    if (pages_is_question(msg))
        pages_answer(l->agent, msg, &b);
    else
        requests_answer(l->agent, msg, l->options.has_earlier_calls(l->agent->owner), &b);
    link_send(l, &b);
}

static void take_revoked_hosts(struct link *l, const struct node *msg)
{
    struct buf b;

    buf_init(&b, LIMIT_SYNC_FRAME_BYTES);
    if (revoked_hosts_handle(l->revoked_hosts, msg, &b))
        link_send(l, &b);
    else
        buf_done(&b);
}

static void add_refusal(struct link *l, struct str ns, struct str service, struct str why)
{
    size_t used = l->refusing.count ? strlen(l->uplink.refusals) : 0;
    struct buf name;

    agent_service_name(ns, service, &name);
    (void)snprintf(l->uplink.refusals + used, sizeof(l->uplink.refusals) - used, "%.*s: %.*s\n",
                   STR_ARG(buf_str(&name)), STR_ARG(why));
    if (!map_get(&l->agent->refused, buf_str(&name)))
        log_error("service is not offered name=%.*s: %.*s", STR_ARG(buf_str(&name)), STR_ARG(why));
    map_put(&l->refusing, buf_str(&name), l->agent);
    buf_done(&name);
}

static bool same_names(const struct map *a, const struct map *b)
{
    const struct map_entry *e;
    bool same = a->count == b->count;

    for (size_t i = 0; same && (e = map_each(a, &i));)
        same = map_get(b, e->key);
    return same;
}

/* The server has answered a registration in full. */
static void commit_refusals(struct link *l)
{
    struct agent_state *a = l->agent;
    bool is_same =
        same_names(&a->refused, &l->refusing) && l->was_never_revoked == l->uplink.never_revoked;

    l->was_never_revoked = l->uplink.never_revoked;
    l->uplink.is_registering = l->pace.at_ms != 0;
    l->uplink.offers_answered = l->uplink.offers_sent;
    if (l->refusing.count == 0)
        l->uplink.refusals[0] = '\0';
    map_done(&a->refused);
    a->refused = l->refusing;
    map_init(&l->refusing);
    coverage_on_refusals(a->coverage);
    task_wake(&l->task, NOTE_RENEW); /* a service may be refused no longer */
    if (!is_same) {
        agent_notify(a, AGENT_REFUSALS_CHANGED);
        coverage_end_refused(a->coverage);
    }
    if (l->uplink.is_up) /* else with the welcome that follows */
        certs_request_missing(l->options.certs);
}

void receive_clear_withheld(struct link *l)
{
    for (size_t i = 0; i < COUNT(l->withheld); i++)
        problem_clear(&l->withheld[i]);
}

/* `items` may be NULL. */
static void take_withheld(struct link *l, const struct node *items)
{
    const struct node *n = items ? items->first : NULL;

    if (!n && !l->withheld[0])
        return;
    receive_clear_withheld(l);
    for (size_t i = 0; n && i < COUNT(l->withheld); i++, n = n->next)
        problem_raise(&l->withheld[i], PROBLEM_LABEL_NOT_GRANTED, "%.*s", STR_ARG(n->text));
    agent_notify(l->agent, AGENT_STATUS_CHANGED);
}

/* The drain is on the disk before the receipt is sent. */
static void take_drain(struct link *l, const struct node *msg, bool is_end)
{
    struct json_writer w;
    uint64_t number;
    struct buf b;

    drains_handle(l->options.drains, msg, is_end);
    if (!str_uint(node_text(msg, "number"), 0, UINT64_MAX, &number))
        return;
    w = link_begin_message(&b, MESSAGE_RECEIPT);
    json_uint(&w, "number", number);
    link_end_message(l, &w);
}

static void handle_ejected(struct link *l, const struct node *msg)
{
    char why[300];

    (void)snprintf(why, sizeof(why), "this host was ejected: %.*s",
                   STR_ARG(node_text(msg, "detail")));
    link_fail(l, why);
    coverage_on_shut_out(l->agent->coverage);
}

static void dispatch(struct link *l, enum message_type type, const struct node *msg)
{
    switch (type) {
    case MESSAGE_WELCOME:
        commit_on_welcome(l, msg);
        if (!l->up)
            break;
        if (!node_is_true(msg, "diverged")) {
            l->stamp.is_followed = true;
            stamp_set_stopped(&l->stamp, drains_is_shutdown(l->options.drains));
        }
        take_withheld(l, NULL);
        reserve_request(l->agent->reserve);
        break;
    case MESSAGE_WITHHELD:
        take_withheld(l, node_get(msg, STR("items")));
        break;
    case MESSAGE_RESERVE:
        reserve_handle(l->agent->reserve, msg);
        break;
    case MESSAGE_NAME:
        take_name(l, node_text(msg, "name"));
        take_namespace(l, agent_member_namespace(msg));
        take_common_services(l, node_get(msg, STR("commonServices")));
        break;
    case MESSAGE_CHANGES:
        commit_on_changes(l, msg);
        break;
    case MESSAGE_COMMIT:
        commit_on_commit(l, msg);
        break;
    case MESSAGE_REFUSED:
        l->uplink.never_revoked = node_is_true(msg, "neverRevoked");
        add_refusal(l, node_text(msg, "namespace"), node_text(msg, "service"),
                    node_text(msg, "detail"));
        break;
    case MESSAGE_REGISTERED:
        commit_refusals(l);
        break;
    case MESSAGE_PROPAGATION:
        link_take_propagation(l, msg);
        break;
    case MESSAGE_MEMBERSHIP:
        membership_keep(l->agent, msg);
        break;
    case MESSAGE_EJECTIONS:
        take_revoked_hosts(l, msg);
        break;
    case MESSAGE_REQUESTS:
        answer_requests(l, msg);
        break;
    case MESSAGE_DRAIN:
    case MESSAGE_UNDRAIN:
        take_drain(l, msg, type == MESSAGE_UNDRAIN);
        break;
    case MESSAGE_AUTHORITY:
        certs_follow(l->options.certs, msg);
        break;
    case MESSAGE_PONG:
        commit_on_pong(l, msg);
        break;
    case MESSAGE_SERVERS:
        if (l->uplink.is_diverged) /* its list is as old as its database */
            break;
        servers_learn(l, msg);
        commit_on_servers(l, msg);
        break;
    case MESSAGE_MOVE:
        link_move(l, node_text(msg, "to"));
        break;
    case MESSAGE_EJECTED:
        handle_ejected(l, msg);
        break;
    default: /* for a module, or of a later release */
        EACH_MODULE (m, l->agent, receive)
            m->hooks->receive(m->self, &(struct message){type, msg});
        break;
    }
}

void receive_message(struct link *l, struct str body)
{
    struct message m;
    struct arena a;
    struct err err;

    arena_init(&a);
    if (message_decode(body, MESSAGE_FROM_SERVER, &a, &m, &err)) {
        (void)err_wrap(&err, "the server sent an invalid message");
        link_fail(l, err.text);
    } else {
        dispatch(l, m.type, m.root);
    }
    arena_done(&a);
}
