#include "cmd/modules/sites/agent/site_check.h"

#include <stdio.h>

#include "cmd/agent/state/state.h"
#include "mesh/catalog/site_routes.h"
#include "mesh/os/problems.h"

/* Limit (Hosts): Names of sites that one health check tries. If exceeded: It tries the one that has
 * passed last, and those of the oldest sites. */
#define NAMES_MAX 4u

struct site_check {
    bool is_bypassed; /* the last check has passed, but with no site's name */
    /* of the check that is under way */
    struct health_check form;
    char name[CHECK_HOST_BYTES];
    size_t form_count, site_count;
    unsigned first_status;
    char first_failure[600];
};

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
    if (name.n > 0 && name.n < CHECK_HOST_BYTES && f->count < NAMES_MAX)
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

static const struct health_check *find_form(struct adapted_check *check,
                                            const struct agent_state *a,
                                            const struct local_service *s,
                                            const struct health_check *c)
{
    struct site_check *x = check->own;
    struct forms f = {.count = 1};
    struct site_routes routes;
    struct arena arena;

    arena_init(&arena);
    if (is_for_visitors(s, c)) {
        site_routes_read(&a->held, s, &arena, &routes);
        f = list_forms(&routes, c->host, str_from(check->passed));
    }
    x->form_count = f.count;
    x->site_count = f.site_count;
    check->index = check->index < f.count ? check->index : 0; /* a site may have gone */
    str_fit(x->name, sizeof(x->name), f.names[check->index]);
    arena_done(&arena);
    if (!*x->name)
        return c;
    x->form = *c;
    x->form.host = str_from(x->name);
    x->form.claims_https |= !health_check_has_field(c, STR("x-forwarded-proto"));
    return &x->form;
}

static enum check_step record(struct adapted_check *check, unsigned status, const char **failure)
{
    struct site_check *x = check->own;
    const size_t index = check->index;

    assert(x);
    if (*failure && index == 0) {
        x->first_status = status;
        (void)snprintf(x->first_failure, sizeof(x->first_failure), "%s%s%s", *failure,
                       *x->name && status ? " for https://" : "", status ? x->name : "");
    }
    if (*failure && status && index + 1 < x->form_count) {
        check->index++;
        return CHECK_STEP_REPEAT;
    }
    check->index = 0;
    if (*failure || (index > 0 && !*x->name && status >= 300 && x->first_status >= 500))
        *failure = x->first_failure;
    x->is_bypassed = !*failure && x->site_count > 0 && index >= x->site_count;
    if (*failure || strcmp(check->passed, x->name) == 0)
        return CHECK_STEP_DONE;
    str_fit(check->passed, sizeof(check->passed), str_from(x->name));
    return CHECK_STEP_RENAMED;
}

static void add_problems(const struct adapted_check *check, struct str name, struct problems *p)
{
    const struct site_check *x = check->own;

    if (x->is_bypassed)
        problems_note(p,
                      "service %.*s passes its health check only without the name of its site: %s; "
                      "correct the program, or set check_host",
                      STR_ARG(name), x->first_failure);
}

const struct check_adapter site_check_adapter = {sizeof(struct site_check), find_form, record,
                                                 add_problems};
