#include "cmd/server/api/problems/listening.h"

#include "cmd/server/change/registered.h"
#include "cmd/server/publish/presence.h"
#include "cmd/server/session/elsewhere.h"
#include "cmd/server/session/session.h"
#include "cmd/server/state/module.h"
#include "mesh/base/limits.h"
#include "mesh/base/text.h"
#include "mesh/format/json.h"
#include "mesh/schema/model.h"
#include "store/records/registry.h"
#include "store/records/revision.h"

#define DELIVERY_MS 5000 /* that a host may take to apply a change */

/* ---- what a host reports ---- */

const struct node *listening_host_state(const struct api *api, const struct map *elsewhere,
                                        struct str host_id, struct arena *a)
{
    const struct peer_query_host *there = elsewhere ? map_get(elsewhere, host_id) : NULL;
    const struct session *x = session_of(api->server, host_id);
    const void *agentless = map_get(&api->server->agentless, host_id);
    struct node *state = NULL;
    struct err ignored; /* a state over the limit has no answer */
    struct buf text;
    struct json_writer w = json_writer(&text);

    if (there || (!x && !agentless))
        return there ? there->state : NULL;
    buf_init(&text, LIMIT_APPLY_BYTES);
    json_object(&w, NULL);
    if (x)
        session_json(x, &w);
    else
        SERVER_MODULES_CALL(describe_agentless, agentless, &w);
    json_end(&w);
    if (json_read(arena_str(a, buf_str(&text)), a, &state, &ignored))
        state = NULL;
    buf_done(&text);
    return state;
}

/* A taken port without an address is taken at all of them. */
static bool concerns(const struct node *taken, const struct str *bind)
{
    struct addr at, bound;

    if (!bind || !addr_parse_ip(node_text(taken, "address"), &at))
        return true;
    return addr_parse_ip(*bind, &bound) && addr_same_ip(&at, &bound);
}

struct str listening_taken_port(const struct node *state, uint32_t port, const struct str *bind)
{
    for (const struct node *taken = node_first(state, "takenPorts"); taken; taken = taken->next) {
        if (node_uint(taken, "port") == port && concerns(taken, bind))
            return node_text(taken, "problem");
    }
    return STR_NONE;
}

/* An agent listens at an address before it has it, since that may be a floating one. */
static bool lacks_address(const struct node *state, struct str bind)
{
    char text[ADDR_TEXT_MAX];
    struct addr at;

    return addr_parse_ip(bind, &at) &&
           str_has_word(node_text(state, "absentBinds"), str_from(addr_format_ip(&at, text)));
}

/* The only findings of the compiler about a derived Gateway are why it is not served. Agents report
 * them as problems and Envoys as notes, each after the label of the document. */
static struct str find_rejection(const struct node *state, const struct object *gateway,
                                 struct arena *a)
{
    static const char *const lists[] = {"problems", "notes"};
    const struct str label = arena_printf(a, "Gateway %.*s/%.*s: ", STR_ARG(gateway->meta.ns),
                                          STR_ARG(gateway->meta.name));

    for (size_t i = 0; i < COUNT(lists); i++) {
        for (const struct node *n = node_first(state, lists[i]); n; n = n->next) {
            if (str_starts(n->text, label))
                return str_sub(n->text, label.n, n->text.n);
        }
    }
    return STR_NONE;
}

/* While a server holds back its rules, as after its start, it refuses with the revision 0. */
static bool lacks_revision(const struct node *state, uint64_t wanted)
{
    const uint64_t revision = node_uint(state, "revision");

    return node_get(state, STR("revision")) && revision < wanted &&
           !node_is_true(state, "inSync") && (revision > 0 || node_text(state, "refused").n == 0);
}

struct listening listening_judge_state(const struct node *state, const struct listening_port *port,
                                       struct arena *a)
{
    struct str why = listening_taken_port(state, port->number, &port->bind);

    if (lacks_address(state, port->bind))
        why = arena_printf(a, "no interface has the address %.*s", STR_ARG(port->bind));
    if (why.n)
        return (struct listening){LISTENING_NO_PORT, why};
    if (state && lacks_revision(state, port->revision))
        return (struct listening){LISTENING_BEHIND, STR("the last change has not been applied")};
    for (size_t i = 0; i < port->derived.count && !why.n; i++)
        why = find_rejection(state, port->derived.items[i], a);
    return (struct listening){why.n ? LISTENING_LEFT_OUT : LISTENING_OPEN, why};
}

/* ---- the hosts of gateways ---- */

struct gateway_host {
    const struct registry_host *host;
    const struct node *state;
    bool has_state; /* it has been looked up */
    struct gateway_host *next;
};

struct listening_survey {
    const struct api *api;
    const struct map *elsewhere;
    struct arena *arena;
    struct gateway_host *hosts;
    bool has_hosts;
    struct revision_entry last; /* that was looked up, since one revision may have many Gateways */
};

struct listening_survey *listening_survey_new(const struct api *api, const struct map *elsewhere,
                                              struct arena *a)
{
    const struct listening_survey s = {.api = api, .elsewhere = elsewhere, .arena = a};

    return arena_copy(a, &s, sizeof(s));
}

/* A program that only makes calls is registered like a gateway. */
static bool is_gateway(const struct registry_workload *w)
{
    bool is = w->port_count == 0 && w->consul.n == 0;

    for (size_t i = 0; is && i < w->label_count; i++)
        is = !str_eq(w->labels[i].name, STR(CALLERS_LABEL));
    return is;
}

bool listening_has_gateway(const struct registry *r, const struct registry_host *h)
{
    size_t count;
    const struct registry_workload *all = registry_workloads_of(r, h->id, &count);

    while (count > 0 && !is_gateway(&all[count - 1]))
        count--;
    return count > 0;
}

/* In the order of their names, so that all servers word a problem alike. */
static struct gateway_host *gateway_hosts(struct listening_survey *s)
{
    const struct registry *r = s->api->server->registry;
    const struct registry_host *h;

    for (size_t i = 0; !s->has_hosts && (h = registry_host_each(r, &i));) {
        struct gateway_host **at = &s->hosts;

        if (h->state != REGISTRY_ACTIVE || !listening_has_gateway(r, h))
            continue;
        while (*at && str_cmp((*at)->host->name, h->name) < 0)
            at = &(*at)->next;
        *at = arena_copy(s->arena, &(struct gateway_host){.host = h, .next = *at}, sizeof(**at));
    }
    s->has_hosts = true;
    return s->hosts;
}

static bool is_away(const struct listening_survey *s, const struct registry_host *h)
{
    return presence_of(s->api->server->presences, h->id) != PRESENCE_IN_USE;
}

static bool is_recent(struct listening_survey *s, int64_t revision)
{
    const struct server_state *server = s->api->server;
    struct err ignored; /* it is no longer kept */

    if (s->last.revision != revision &&
        revision_find(server->revisions, revision, s->arena, &s->last, &ignored))
        s->last = (struct revision_entry){.revision = revision};
    return loop_wall_ms(server->loop) - s->last.at_ms < DELIVERY_MS;
}

/* Such a host may not have said yet which revision it has. */
static bool has_just_connected(const struct listening_survey *s, const struct node *state)
{
    int64_t since_ms;

    return time_parse(node_text(state, "since"), &since_ms) &&
           loop_wall_ms(s->api->server->loop) - since_ms < DELIVERY_MS;
}

static struct listening judge_host(struct listening_survey *s, struct gateway_host *g,
                                   const struct listening_port *port)
{
    struct listening l;

    if (is_away(s, g->host))
        return (struct listening){
            LISTENING_AWAY, STR("no agent or Envoy is connected; start it, or check its network")};
    if (!g->has_state)
        g->state = listening_host_state(s->api, s->elsewhere, g->host->id, s->arena);
    g->has_state = true;
    l = listening_judge_state(g->state, port, s->arena);
    if (l.state == LISTENING_BEHIND && is_recent(s, (int64_t)port->revision))
        l.state = LISTENING_PENDING;
    if (l.state == LISTENING_BEHIND && has_just_connected(s, g->state))
        return (struct listening){.state = LISTENING_OPEN};
    return l;
}

struct listening listening_judge(struct listening_survey *s, const struct listening_port *port,
                                 const struct registry_host *only)
{
    struct listening best = {LISTENING_NO_HOST, STR("no host serves this Gateway")};
    const struct registry_host *at = NULL;

    for (struct gateway_host *g = gateway_hosts(s); g && best.state != LISTENING_OPEN;
         g = g->next) {
        struct listening l;

        if ((only && g->host != only) ||
            !registered_host_serves(s->api->server, g->host->id, port->gateway))
            continue;
        l = judge_host(s, g, port);
        if (l.state > best.state) {
            best = l;
            at = g->host;
        }
    }
    if (at && best.why.n)
        best.why =
            arena_printf(s->arena, "on the host %.*s, %.*s", STR_ARG(at->name), STR_ARG(best.why));
    return best;
}

size_t listening_addresses(struct listening_survey *s, const struct object *gateway,
                           struct str **out)
{
    size_t room = 1, count = 0;

    for (const struct gateway_host *g = gateway_hosts(s); g; g = g->next)
        room++;
    *out = ARENA_ARRAY(s->arena, room, struct str);
    for (const struct gateway_host *g = s->hosts; g; g = g->next) {
        (*out)[count] = g->host->address;
        count += !is_away(s, g->host) && !str_is_listed(*out, count, g->host->address) &&
                 registered_host_serves(s->api->server, g->host->id, gateway);
    }
    return count;
}
