/* The view builder that host_class.c and view.c share. Other modules use mesh/catalog/catalog.h.
 *
 * Flow:      host_class.c says what many hosts see alike, and which services and rules they may
 *            see; view.c adds what one of them wants; view_follow.c keeps what is alike when the
 *            mesh changes.
 * Ownership: view_begin and view_end stand around the use of a builder.
 */
#pragma once

#include "mesh/view/change_set.h"
#include "mesh/view/view_out.h"

struct view_builder {
    const struct catalog *all;
    const struct mesh_config *mesh; /* or NULL */
    const struct viewer *v;         /* NULL: the view of a host class alone */
    struct view_cache *cache;
    struct view_out to;
    const struct scope *scope;    /* of the calls of this host */
    const struct str *namespaces; /* of its calls and its services, each once */
    size_t namespace_count;
    struct map providers;   /* names of the extension providers that the host uses */
    size_t current_service; /* of the host, whose policies are being collected */
    bool wants_listings;
    bool has_sites;  /* the piece is for a site, which tells versions by the Services */
    bool is_reserve; /* Credentials are left out */
    struct arena arena;
};

void view_begin(struct view_builder *x); /* `all` and `cache` are set */
void view_end(struct view_builder *x);
void view_record_name(struct view_builder *x, enum view_name kind, struct str a, struct str b);

/* Is the document exported to one of the host's namespaces? */
bool view_is_exported(const struct view_builder *x, const struct object *o);
bool view_is_own_namespace(const struct view_builder *x, struct str ns);
bool view_sees(const struct view_builder *x, const struct service *s); /* by its exportTo */
/* Report whether the callers' Sidecar imports this VirtualService. */
bool view_imports(struct view_builder *x, const struct object *o);
const struct object *view_sidecar(const struct view_builder *x, struct str ns,
                                  const struct labels *labels);

/* The services and settings that hosts like this one see, made at the first need. Sets the scope.
 */
struct host_class *host_class_find(struct view_builder *x);
/* Rebuild a host class for a catalog with the same Sidecars. The scope moves from `from`. */
struct host_class *host_class_renew(struct view_builder *x, struct host_class *from);
/* Include a service if the host class sees it. */
void host_class_put_service(struct view_builder *x, const struct service *s);
/* Report whether this is a VirtualService for a host without a visible service. No subscription
 * would bring such a rule. */
bool host_class_has_rule(struct view_builder *x, const struct object *o);
void host_class_add_rule(struct host_class *a, const struct object *o);

void view_put_selectors(struct view_builder *x); /* mesh/catalog/selectors.h */
void view_put_sites(struct view_builder *x);     /* mesh/catalog/site_routes.h */
/* A digest of all that view_put_sites() reads of a document; 0 if that is nothing. */
uint64_t view_site_digest(const struct object *o);

struct destination_rule;

/* Does the rule make some calls without the mesh's mutual TLS? */
bool view_avoids_mesh_tls(const struct destination_rule *r);
/* See mesh/catalog/refusals.h. `has_own_tls`: the view has such a rule for the service. */
void view_put_refusals(struct view_builder *x, const struct service *s, bool has_own_tls);

/* Return the name of the Credential that pulls an extension's module, or that has the users of an
 * AuthorizationPolicy. Empty: there is none. */
struct str view_policy_credential(const struct object *o);
/* Add the names of the extension providers that a policy uses to a set. Returns false if its
 * kind has none. */
bool view_add_providers(struct map *used, const struct object *o);
