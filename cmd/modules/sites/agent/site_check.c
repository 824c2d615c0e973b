#include "cmd/modules/sites/agent/site_check.h"

#include <stdio.h>

#include "cmd/agent/state/state.h"
#include "mesh/catalog/site_routes.h"
#include "mesh/os/problems.h"

/* Limit (Hosts): Names of sites that one health check tries. If exceeded: It tries the one that has
 * passed last, and those of the oldest sites. */
#define NAMES_MAX 4u

/* An empty name stands for the check as written. */
struct forms {
    struct str names[NAMES_MAX + 2];
    size_t count, site_count;
};

static void add_site(struct forms *f, struct str name)
{
    for (size_t i = 0; i < f->count; i++) {
        if (str_eq(f->names[i], name))
            return;
    }
    if (name.n > 0 && name.n < SITE_CHECK_NAME_BYTES && f->count < NAMES_MAX)
        f->names[f->count++] = name;
}

static struct forms list_forms(const struct site_routes *routes, struct str own_host,
                               struct str passed)
{
    struct forms f = {0};
    bool has_passed;

    for (size_t i = 0; i < routes->count; i++) {
        if (str_eq(own_host.n ? own_host : routes->items[i].host, passed))
            add_site(&f, passed);
    }
    has_passed = f.count > 0;
    for (size_t i = 0; i < routes->count; i++)
        add_site(&f, own_host.n ? own_host : routes->items[i].host);
    f.site_count = f.count;
    if (!has_passed && passed.n > 0 && (!own_host.n || str_eq(own_host, passed)))
        f.names[f.count++] = passed;
    if (!has_passed)
        f.names[f.count++] = STR_NONE;
    return f;
}

/* A page at another port or address is not one that visitors get. */
static bool is_for_visitors(const struct local_service *s, const struct health_check *c)
{
    return (c->kind == CHECK_HTTP || c->kind == CHECK_HTTPS) && addr_eq(&c->at, &s->app);
}

const struct health_check *site_check_form(struct site_check *x, const struct agent_state *a,
                                           const struct local_service *s,
                                           const struct health_check *c)
{
    struct forms f = {.count = 1};
    struct site_routes routes;
    struct arena arena;

    arena_init(&arena);
    if (is_for_visitors(s, c)) {
        site_routes_read(&a->held, s, &arena, &routes);
        f = list_forms(&routes, c->host, str_from(x->passed));
    }
    x->form_count = f.count;
    x->site_count = f.site_count;
    x->index = x->index < f.count ? x->index : 0; /* a site may have gone */
    str_fit(x->name, sizeof(x->name), f.names[x->index]);
    arena_done(&arena);
    if (!*x->name)
        return c;
    x->form = *c;
    x->form.host = str_from(x->name);
    x->form.claims_https |= !health_check_has_field(c, STR("x-forwarded-proto"));
    return &x->form;
}

enum site_check_step site_check_record(struct site_check *x, unsigned status, const char **failure)
{
    const size_t index = x->index;

    if (*failure && index == 0) {
        x->first_status = status;
        (void)snprintf(x->first_failure, sizeof(x->first_failure), "%s%s%s", *failure,
                       *x->name && status ? " for https://" : "", status ? x->name : "");
    }
    if (*failure && status && index + 1 < x->form_count) {
        x->index++;
        return SITE_CHECK_REPEAT;
    }
    x->index = 0;
    if (*failure || (index > 0 && !*x->name && status >= 300 && x->first_status >= 500))
        *failure = x->first_failure;
    x->is_bypassed = !*failure && x->site_count > 0 && index >= x->site_count;
    if (*failure || strcmp(x->passed, x->name) == 0)
        return SITE_CHECK_DONE;
    str_fit(x->passed, sizeof(x->passed), str_from(x->name));
    return SITE_CHECK_RENAMED;
}

void site_check_problems(const struct site_check *x, struct str name, struct problems *p)
{
    if (x->is_bypassed)
        problems_note(p,
                      "service %.*s passes its health check only without the name of its site: %s; "
                      "correct the program, or set check_host",
                      STR_ARG(name), x->first_failure);
}
