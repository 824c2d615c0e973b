#include "cmd/common/troubles.h"

#include <ctype.h>

struct finder {
    struct arena *a;
    const struct node *status;
    struct str host; /* whose troubles are being added */
    struct trouble **end;
};

static bool contains(const struct node *n, const char *list, struct str text)
{
    for (n = node_first(n, list); n; n = n->next) {
        if (str_eq(n->text, text))
            return true;
    }
    return false;
}

/* Turn a sentence in Markdown into a clause in plain text. */
static struct str as_clause(struct arena *a, struct str sentence)
{
    char *text = ARENA_ARRAY(a, sentence.n + 1, char);
    bool is_address = false;
    size_t n = 0;

    for (size_t i = 0; i < sentence.n; i++) {
        char c = sentence.p[i];

        if (c == ']' || is_address)
            is_address = c != ')';
        else if (c != '[' && c != '`')
            text[n++] = c;
    }
    if (n > 1 && !isupper((unsigned char)text[1]))
        text[0] = (char)tolower((unsigned char)text[0]);
    return (struct str){text, n - (n > 0 && text[n - 1] == '.')};
}

struct str status_problem_meaning(struct arena *a, struct str code)
{
    static const char *const rows[][2] = {
#define PROBLEM(name, code, meaning) {code, meaning},
#include "mesh/os/problem_codes.def"
#undef PROBLEM
    };

    for (size_t i = 0; i < COUNT(rows); i++) {
        if (str_eq(code, str_from(rows[i][0])))
            return as_clause(a, str_from(rows[i][1]));
    }
    return STR("it reports a problem");
}

static struct trouble *add(struct finder *f, struct str code, struct str cause, struct str remedy)
{
    struct trouble *t = ARENA_NEW(f->a, struct trouble);

    t->code = code;
    t->host = f->host;
    t->cause = cause;
    t->remedy = remedy;
    *f->end = t;
    f->end = &t->next;
    return t;
}

/* `who` is empty for a cause that needs no subject. */
static void add_sentence(struct finder *f, struct str code, struct str who, struct str cause,
                         struct str sentence)
{
    const char *colon = who.n ? ": " : "";

    add(f, code, arena_printf(f->a, "%.*s%s%.*s", STR_ARG(who), colon, STR_ARG(cause)),
        arena_printf(f->a, "%.*s%s%.*s", STR_ARG(who), colon, STR_ARG(sentence)))
        ->is_sentence = true;
}

/* Then no host has the newest revision, and the server's problem says all about it. */
static bool is_held(const struct finder *f)
{
    return contains(f->status, "problemCodes", STR("server-diverged"));
}

/* Add the problems that a server or a host reports. Old ones send no codes. */
static void add_reported(struct finder *f, struct str who, const struct node *reporter)
{
    const struct node *code = node_first(reporter, "problemCodes");

    for (const struct node *n = node_first(reporter, "problems"); n; n = n->next) {
        const struct str name = code ? code->text : STR_NONE;

        if (reporter == f->status || !is_held(f) || !str_eq(name, STR("server-diverged")))
            add_sentence(f, name, who, status_problem_meaning(f->a, name), n->text);
        code = code ? code->next : NULL;
    }
}

/* An agent that is connected reports these among its problems, unless it is an old one. */
static void add_refused_labels(struct finder *f, const struct node *host)
{
    if (contains(host, "problemCodes", STR("label-not-granted")))
        return;
    for (const struct node *n = node_first(host, "refusedLabels"); n; n = n->next)
        add_sentence(f, STR("label-not-granted"), node_text(host, "name"),
                     status_problem_meaning(f->a, STR("label-not-granted")), n->text);
}

static void add_refused_services(struct finder *f, const struct node *host)
{
    for (const struct node *n = node_first(host, "refusedServices"); n; n = n->next) {
        struct str cause =
            arena_printf(f->a, "service %.*s/%.*s is refused", STR_ARG(node_text(n, "namespace")),
                         STR_ARG(node_text(n, "name")));

        add_sentence(
            f, STR("service-refused"), STR_NONE, cause,
            arena_printf(f->a, "%.*s: %.*s", STR_ARG(cause), STR_ARG(node_text(n, "detail"))));
    }
}

/* A finding about a whole zone stands for its hosts. */
static bool is_in_failed_zone(const struct finder *f, const struct node *host)
{
    for (const struct node *n = node_first(f->status, "traffic"); n; n = n->next) {
        if (contains(n, "hosts", node_text(host, "name")))
            return true;
    }
    return false;
}

static const char *use_of_instances(const struct node *host)
{
    struct str use = node_text(host, "endpoints");

    if (!node_first(host, "services"))
        return "";
    if (str_eq(use, STR("in use")))
        return "; its instances still get calls";
    if (str_eq(use, STR("withdrawn")) || str_eq(use, STR("removed")))
        return "; its instances get no calls";
    return "; its instances get calls only if no others can";
}

static void add_connection(struct finder *f, const struct node *host, const char *proxy)
{
    struct str name = node_text(host, "name");
    struct arena *a = f->a;

    if (status_host_has_reason(host, HOST_UNKNOWN)) {
        add(f, STR(TROUBLE_AWAY),
            arena_printf(a, "%.*s is connected to no server that answers", STR_ARG(name)),
            STR("it may be at a silent one: see weft server list"));
    } else if (status_host_has_reason(host, HOST_AWAY)) {
        if (is_in_failed_zone(f, host))
            return;
        add(f, STR(TROUBLE_AWAY),
            arena_printf(a, "%.*s is away since %.*s%s", STR_ARG(name),
                         STR_ARG(node_text(host, "lastSeen")), use_of_instances(host)),
            arena_printf(a,
                         "see systemctl status weft-agent and weft doctor there; if the machine is "
                         "gone: weft host remove %.*s",
                         STR_ARG(name)));
    } else if (status_host_has_reason(host, HOST_BEHIND) && !is_held(f)) {
        add(f, STR("host-behind"),
            arena_printf(a, "%.*s has not confirmed the newest revision yet", STR_ARG(name)),
            proxy ? arena_printf(a, "if that lasts, see %s's log there", proxy)
                  : STR("if that lasts, see journalctl -u weft-agent there"));
    }
}

static void add_taken_ports(struct finder *f, const struct node *host, const char *proxy)
{
    for (const struct node *n = node_first(host, "takenPorts"); n; n = n->next)
        add(f, STR("port-taken"),
            arena_printf(f->a, "%.*s: %.*s", STR_ARG(node_text(host, "name")),
                         STR_ARG(node_text(n, "problem"))),
            arena_printf(f->a, "free the port there; %s keeps trying, and serves its other ports",
                         proxy));
}

static void add_host(struct finder *f, const struct node *host, const char *proxy)
{
    struct str name = node_text(host, "name"), version = node_text(host, "version");
    struct arena *a = f->a;

    add_connection(f, host, proxy);
    if (proxy && host_refuses_only_ports(host))
        add_taken_ports(f, host, proxy);
    else if (status_host_has_reason(host, HOST_REFUSES_REVISION) && !is_held(f))
        add(f, STR("revision-refused"),
            arena_printf(a, "%.*s refuses the newest revision: %.*s", STR_ARG(name),
                         STR_ARG(node_text(host, "refused"))),
            !proxy && !str_eq(version, node_text(f->status, "version"))
                ? STR("it keeps the one before until its agent is upgraded to the version of the "
                      "server, or the document is corrected")
                : STR("it keeps the one before until the cause is corrected"));
    add_refused_services(f, host);
    add_refused_labels(f, host);
    add_reported(f, name, host);
    if (status_host_has_reason(host, HOST_RIVAL))
        add(f, STR("host-copied"),
            arena_printf(
                a, "two machines have the identity of %.*s: %.*s is connected, %.*s is not let in",
                STR_ARG(name), STR_ARG(node_text(host, "source")),
                STR_ARG(node_text(host, "rival"))),
            STR("let the copy join anew with a new token"));
}

static struct troubles count_hosts(const struct node *status)
{
    struct troubles t = {.is_server_well = !node_first(status, "problems")};

    for (const struct node *n = node_first(status, "hosts"); n; n = n->next) {
        if (!str_eq(node_text(n, "state"), STR("active")) || node_is_true(n, "retired") ||
            node_is_true(n, "shutDown"))
            continue;
        t.active++;
        if (host_verdict_of(n).is_well)
            continue;
        t.troubled++;
        t.away += status_host_has_reason(n, HOST_AWAY);
        t.awaited += status_host_has_reason(n, HOST_AWAITED);
        t.only_behind += host_verdict_of(n).reasons == BIT(HOST_BEHIND);
    }
    return t;
}

/* If several hosts are all away, the cause is at the server, and removing them is no remedy. */
static bool are_all_away(const struct troubles *t)
{
    return t->active > 1 && t->away == t->active;
}

static void add_absences(struct finder *f, const struct troubles *t)
{
    const struct node *server = node_first(f->status, "servers");
    const char *have = t->awaited == 1 ? "host has" : "hosts have";

    if (t->awaited > 0 && server && server->next)
        add(f, STR(TROUBLE_AWAITED),
            arena_printf(f->a,
                         "%zu %s not been seen since one of the servers came, went or changed its "
                         "role",
                         t->awaited, have),
            STR("traffic goes on, and agents try the other servers: if that lasts, run weft doctor "
                "on such a host"));
    else if (t->awaited > 0)
        add(f, STR(TROUBLE_AWAITED),
            arena_printf(f->a, "%zu %s not connected since the server started a moment ago",
                         t->awaited, have),
            STR("traffic goes on, and agents try again every 10 s: wait, then run weft status "
                "again"));
    else if (are_all_away(t))
        add(f, STR("no-hosts"), STR("no host is connected"),
            STR("check that hosts reach the port of this server; weft doctor on a host looks for "
                "the reason"));
}

struct troubles troubles_find(struct arena *a, const struct node *status, size_t room,
                              troubles_proxy_fn *proxy_of)
{
    struct troubles t = count_hosts(status);
    struct finder f = {.a = a, .status = status, .end = &t.first};

    add_reported(&f, STR("server"), status);
    add_absences(&f, &t);
    for (const struct node *n = node_first(status, "hosts"); n; n = n->next) {
        struct trouble **before = f.end;

        if (host_verdict_of(n).is_well)
            continue;
        f.host = node_text(n, "name");
        if (status_host_has_reason(n, HOST_AWAITED) || are_all_away(&t)) {
            add_refused_labels(&f, n); /* the server knows nothing else of a host that is away */
        } else if (room == 0) {
            t.hosts_left_out++;
        } else {
            add_host(&f, n, proxy_of(n));
            room -= f.end != before;
        }
    }
    if (t.troubled > 0 && !t.first && !node_first(status, "traffic")) /* of a newer server */
        add(&f, STR_NONE, STR("this command does not know the reason"), STR("weft status -o json"));
    return t;
}

bool status_host_has_reason(const struct node *host, enum host_reason reason)
{
    return host_verdict_of(host).reasons & BIT(reason);
}
