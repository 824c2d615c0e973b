/* What the documents of `weft publish` mean to the compiler and the analysis.
 *
 * A site is a Gateway with SITE_LABEL, and the documents of its namespace that are named after it.
 * Its restrictions are the AuthorizationPolicies NAME-allow, NAME-login and NAME-password.
 *
 * Threads:   pure, any.
 */
#pragma once

#include "mesh/kinds/authorization_policy.h"
#include "mesh/kinds/gateway.h"

/* The hosts of the ServiceEntries for backends outside the mesh end with it. */
#define SITE_BACKEND_DOMAIN ".site.internal"
/* Of a VirtualService: words FQDN:PORT, with each service's port when it was published. */
#define SITE_PORTS_ANNOTATION "weft/site-ports"

struct http_rule;
struct service_port;
struct virtual_service;

enum site_restriction { SITE_ALLOW, SITE_LOGIN, SITE_PASSWORD, SITE_RESTRICTIONS };

extern const char *const site_restriction_names[SITE_RESTRICTIONS];

bool site_is_gateway(const struct object *o);
/* Return the VirtualService of a site, or NULL for any other document. */
const struct virtual_service *site_virtual_service(const struct object *o);
bool site_is_redirected(const struct virtual_service *vs, struct str host);
/* Return a Host header with which the rule forwards the requests of visitors. It is empty if the
 * site has only wildcards, or if the rule computes the header. */
struct str site_forwarded_host(const struct virtual_service *vs, const struct http_rule *rule);
/* Does a rule of a service take every request of every caller to this port? The first such rule has
 * the split between versions that the service's sites follow. Port 0 stands for any. */
bool site_is_default_rule(const struct http_rule *rule, uint16_t port);
struct str site_policy_name(struct arena *a, struct str site, enum site_restriction which);
/* Return the port for a destination of `routes` that names none: the only one of its service, or
 * the one of SITE_PORTS_ANNOTATION while the service has that beside others. Otherwise 0. */
uint16_t site_implied_port(const struct object_meta *routes, struct str fqdn,
                           const struct service_port *ports, size_t count);
/* Return the port that the text of SITE_PORTS_ANNOTATION has for a service, or 0. */
uint16_t site_noted_port(struct str annotation, struct str fqdn);
/* Return a host of a server without its namespace. */
struct str site_bare_host(struct str host);
/* Does the server route requests? One that redirects to HTTPS does so behind a trusted proxy. */
bool site_server_routes(const struct gateway_server *s, bool trusts_proxies);
bool site_server_has_tls(const struct gateway_server *s);
/* Return the condition of a rule that lists server names, or NULL. */
const struct authz_condition *site_server_names(const struct authz_rule *r);
/* Return the first host of the server that the policy neither matches nor exempts, or empty. */
struct str site_missed_host(const struct authorization_policy *p, const struct gateway_server *s);
