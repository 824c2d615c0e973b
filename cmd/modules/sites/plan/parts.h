/* What the files behind plan.h share. Each part applies its flags to the documents, and reads the
 * flags back from them. */
#pragma once

#include "cmd/modules/sites/plan/input.h"
#include "cmd/modules/sites/plan/plan.h"
#include "cmd/operation/tree.h"
#include "mesh/kinds/site.h"

#define CANDIDATES_SHOWN 20u

struct planner {
    const struct site_spec *r; /* the request */
    struct str first_host;
    const struct site_facts *facts;
    struct arena *a;
    struct site_plan plan;
    const struct node *listed; /* the site in /v1/sites; NULL: it is new */
    struct str gateways;       /* [NAMESPACE/]NAME with commas; empty: the only one */
    struct node *selector;     /* labels of the gateways */
    struct node *hosts;        /* a list of all that the site has */
    struct site_spec shown;    /* the settings of the documents, once they are listed */
};

static inline bool site_sets(const struct planner *p, enum site_setting id)
{
    return site_seek(p->r->first, id) != NULL;
}

static inline struct str site_given(const struct planner *p, enum site_setting id)
{
    return site_text(p->r, id);
}

static inline void site_warn(const struct planner *p, struct str text)
{
    if (!tree_find_text(p->plan.notes, text))
        node_append(p->plan.notes, node_string(p->a, text));
}

/* ---- plan.c ---- */

/* The names that an error offers. Each is listed once. */
struct candidates {
    struct str items[CANDIDATES_SHOWN];
    size_t count;
    bool has_more;
};

typedef int site_value_fn(struct planner *p, struct str value, struct err *err);

void candidates_add(struct candidates *c, struct str name);
const char *candidates_format(const struct candidates *c, struct arena *a);
/* Join the values of a setting with commas. */
struct str site_given_list(const struct planner *p, enum site_setting id);
bool site_names_host(const struct planner *p, struct str host); /* the request does */
/* Call `fn` for each value of the setting. An error begins with the name of its flag. */
int site_each_value(struct planner *p, enum site_setting id, site_value_fn *fn,
                    struct err *err) MUST_USE;
/* Add to `shown`, unless the setting takes a value and that is empty. */
void site_show_value(struct planner *p, enum site_setting id, struct str value);

/* ---- documents.c. A suffix follows the site's name ---- */

void site_load_documents(struct planner *p);
/* Return the spec of one of the site's documents, or NULL. */
struct node *site_find_spec(const struct planner *p, const char *kind, const char *suffix);
/* The same, but an absent document is added. */
struct node *site_make_spec(struct planner *p, const char *kind, const char *suffix);
void site_drop(struct planner *p, const char *kind, const char *suffix);
bool site_is_edited(const struct node *document);
/* Check the documents, and bring them into the form that the server stores. */
int site_finish_documents(struct planner *p, struct err *err) MUST_USE;

/* ---- gateways.c: which gateways serve the site ---- */

int site_choose_gateways(struct planner *p, struct err *err) MUST_USE;
bool site_shares_gateway(const struct planner *p, const struct node *other);
void site_show_gateways(struct planner *p);

/* ---- servers.c: the Gateway with its hosts, and the certificate ---- */

int site_edit_servers(struct planner *p, struct err *err) MUST_USE;
void site_list_hosts(struct planner *p);
/* Find the Credential of the gateway's namespace that has one of two members in its spec. */
int site_find_credential(const struct planner *p, struct str name, const char *const members[2],
                         const struct node **out, struct err *err) MUST_USE;
void site_show_servers(struct planner *p);

/* ---- backends.c ---- */

/* Return the destination for a backend, or NULL. One outside the mesh gets its documents. */
struct node *site_make_destination(struct planner *p, struct str backend, struct err *err);
struct str site_backend_of(const struct planner *p, const struct node *destination);
/* Write SITE_PORTS_ANNOTATION, so that the site outlasts a second port of one of its services. */
void site_note_ports(struct planner *p);
void site_drop_unused_backends(struct planner *p);

/* ---- routes.c: the rules of the VirtualService ---- */

int site_edit_routes(struct planner *p, struct err *err) MUST_USE;
void site_show_routes(struct planner *p);

/* ---- rule_settings.c: headers and limits, which each rule has ---- */

int site_edit_rule_settings(struct planner *p, struct err *err) MUST_USE;
/* Return a rule that has only the settings of the site's other rules. */
struct node *site_new_rule(const struct planner *p);
void site_show_rule_settings(struct planner *p);

/* ---- policies.c ---- */

int site_edit_policies(struct planner *p, struct err *err) MUST_USE;
void site_remove_policy_host(struct planner *p, struct str host);
bool site_is_restricted(const struct planner *p);
void site_show_policies(struct planner *p);

/* ---- kept.c ---- */

/* Fill `kept` of the plan from the settings. */
void site_note_kept(struct planner *p);
