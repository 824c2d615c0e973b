/* Which of the labels that a host declares are granted (mesh/catalog/entitlement.h).
 *
 * A label is granted to a service, on every host that may offer the service. It is granted
 *
 *   - by an administrator, with `weft host grant HOST SERVICE:KEY=VALUE`;
 *   - by a WorkloadGroup, unless a token has carried the label;
 *   - by a token, for the hosts that were granted the service by name;
 *   - with the name, if it is `app=NAME` or a Gateway's label with that name, which is like `app`;
 *   - when a host that may take free names registers it, or a gateway of the root namespace does,
 *     unless it is the `app` of a service that the host may not offer, or a gateway registers the
 *     label of another gateway of its namespace, or a token has carried the label, or, for the
 *     former, a document gives something by it to the service of another host (label_holders.h);
 *   - once, to what was registered under a release that had no such grants.
 *
 * Labels that a team can choose for itself count only for the documents of its namespace. These are
 * the labels of a WorkloadGroup in a namespace that has an editor, and those of a host that was
 * granted a whole namespace.
 *
 * A label that was revoked comes back only by `weft host grant` or by a token.
 *
 * Errors:  a label whose grant cannot be read is not granted.
 * Threads: the server's loop.
 */
#pragma once

#include "cmd/server/state/state.h"
#include "store/records/label_rows.h"

struct json_writer;
struct ledger_audit;
struct ledger_token;
struct registry_host;
struct registry_workload;

/* Grant the registered workloads their labels, if the store is from an earlier release. */
int label_grants_adopt(struct server_state *s, struct err *err);
/* Record the labels that an accepted service may take, unless `is_trial`. *changed is set if there
 * are new ones. */
int label_grants_claim(struct server_state *s, const struct registry_host *h,
                       const struct local_service *svc, bool is_trial, bool *changed,
                       struct err *err);
/* Fill svc->ungranted and svc->namespace_only. */
void label_grants_mark(const struct server_state *s, const struct registry_host *h,
                       struct local_service *svc, struct arena *a);

/* Report whether a Gateway selects the workload by labels that were granted. */
bool label_grants_select_gateway(const struct server_state *s, const struct registry_workload *w,
                                 const struct object *gateway);

/* Labels of one service, as a command names them. */
struct label_request {
    struct str ns, service;
    struct str list; /* "SERVICE:KEY=VALUE,..." */
    bool is_revocation;
};

bool label_grants_are_named(struct str list);
/* Grant or revoke all labels of r->list or none, and set r->ns and r->service. */
int label_grants_change(struct server_state *s, const struct registry_host *h,
                        struct label_request *r, const struct ledger_audit *audit, struct err *err);

/* Grant the labels "KEY=VALUE,..." to the token's services. Without `audit`, only check them. */
int label_grants_of_token(struct server_state *s, const struct ledger_token *t, struct str list,
                          const struct ledger_audit *audit, struct err *err);
/* The same for a rule of an IdentityProvider, at each join. Revoked labels stay revoked. */
int label_grants_of_rule(struct server_state *s, const struct ledger_token *t, struct str list,
                         const struct ledger_audit *audit, struct err *err);

/* Return a message, with the remedy, for each service from which a document withholds something
 * because of a label that is not granted. */
struct label_list label_grants_refusals(const struct server_state *s, const struct registry_host *h,
                                        struct arena *a);
/* Write "labelGrants" for the host's services, and "refusedLabels" with their remedies. */
void label_grants_write(const struct server_state *s, const struct registry_host *h,
                        struct json_writer *w);
