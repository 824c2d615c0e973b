#include "cmd/host/services/dependents.h"

#include <stdio.h>
#include <unistd.h>

#include "cmd/cli/screen.h"
#include "cmd/host/services/agent_page.h"
#include "mesh/base/limits.h"

#define PENDING_MS    3000 /* for the server to send the instances of a service */
#define POLL_US       20000
#define CALLERS_SHOWN 10u

const struct node *dependents_take(const struct args *args, struct arena *a)
{
    return agent_page_try(args, STR("/status"), STR_NONE, a);
}

static bool has_same(const struct node *a, const struct node *b, const char *member)
{
    return str_eq(node_text(a, member), node_text(b, member));
}

/* Return the first service of a status with the name of `s`, or also its port; or NULL. */
static const struct node *find(const struct node *status, const struct node *s, bool by_port)
{
    const struct node *n = node_first(status, "services");

    while (n && !(has_same(n, s, "namespace") && has_same(n, s, "name") &&
                  node_uint(n, "servicePort") && (!by_port || has_same(n, s, "servicePort"))))
        n = n->next;
    return n;
}

static const struct node *ask(const struct args *args, const char *name, bool has_sites,
                              struct arena *a)
{
    const int64_t end_ms = screen_now_ms() + PENDING_MS;
    const struct node *facts;
    struct buf path;

    buf_init(&path, LIMIT_TARGET_BYTES);
    buf_adds(&path, "/dependents");
    get_add_query(&path, "service", str_from(name));
    while ((facts = agent_page_try(args, buf_str(&path), STR_NONE, a)) &&
           node_is_true(facts, "pending") && (has_sites || node_first(facts, "callers")) &&
           screen_now_ms() < end_ms)
        (void)usleep(POLL_US); /* a signal only shortens it */
    buf_done(&path);
    return facts;
}

static bool is_offered_elsewhere(const struct node *facts, const struct node *s, bool by_port)
{
    const struct node *port = node_first(facts, "portsElsewhere");

    while (port && by_port && !str_eq(port->text, node_text(s, "servicePort")))
        port = port->next;
    return port != NULL;
}

static const char *condition(const struct node *facts)
{
    return node_is_true(facts, "pending") ? ", unless another host offers it" : "";
}

static void warn_of_callers(const struct node *facts, const char *name)
{
    const struct node *n = node_first(facts, "callers");

    if (!n)
        return;
    fprintf(stderr, "weft: warning: without %s, the calls of these callers fail%s:\n", name,
            condition(facts));
    for (size_t i = 0; n && i < CALLERS_SHOWN; n = n->next, i++)
        fprintf(stderr, "  %.*s\n", STR_ARG(n->text));
    if (n)
        fprintf(stderr, "  and %zu more\n", (size_t)n->parent->count - CALLERS_SHOWN);
}

/* If the name stays, only the sites that name the port are affected. */
static void warn_of_service(const struct args *args, const struct node *s, bool name_stays,
                            bool is_first_of_name, bool lists_callers, struct arena *a)
{
    const char *name = arena_printf(a, "%.*s/%.*s", STR_ARG(node_text(s, "namespace")),
                                    STR_ARG(node_text(s, "name")))
                           .p;
    const struct node *facts = ask(args, name, node_first(s, "sites") != NULL, a);
    struct str last = STR_NONE;

    for (const struct node *n = node_first(s, "sites"); facts && n; n = n->next) {
        const bool names_port = node_is_true(n, "namesPort");
        const struct str site = node_text(n, "name");

        if ((!names_port && (name_stays || !is_first_of_name)) || str_eq(site, last) ||
            is_offered_elsewhere(facts, s, names_port))
            continue;
        last = site;
        fprintf(stderr,
                "weft: warning: without %s%s%.*s, the site %.*s does not answer%s; undo this "
                "change, or give the site another backend with weft publish on the server\n",
                name, names_port ? ":" : "",
                STR_ARG(names_port ? node_text(s, "servicePort") : STR("")), STR_ARG(site),
                condition(facts));
    }
    if (lists_callers && !name_stays && is_first_of_name && !is_offered_elsewhere(facts, s, false))
        warn_of_callers(facts, name);
}

void dependents_warn(const struct args *args, const struct node *before, bool lists_callers,
                     struct arena *a)
{
    const struct node *after = dependents_take(args, a);

    for (const struct node *s = node_first(before, "services"); after && s; s = s->next) {
        const bool name_stays = find(after, s, false) != NULL;

        if (find(before, s, true) == s && !find(after, s, true) &&
            ((lists_callers && !name_stays) || node_first(s, "sites")))
            warn_of_service(args, s, name_stays, find(before, s, false) == s, lists_callers, a);
    }
}
