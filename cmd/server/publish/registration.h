/* The services that a host registers, checked against the registry. Services that it may not offer
 * are refused one by one; the others are accepted.
 *
 * Flow:      sessions and Envoys apply each registration, and apply it again when grants or the
 *            services of other hosts change. With several servers they go through registrar.h.
 * Ownership: everything lives in the registration's arena.
 * Threads:   the server's loop.
 */
#pragma once

#include "cmd/server/state/state.h"
#include "store/records/registry.h"

struct json_writer;

struct refusal {
    struct str ns, service, detail;
};

struct registration {
    struct arena arena;
    struct str text;                /* as the agent sent it: a JSON list */
    struct local_service *services; /* the accepted ones */
    size_t service_count;
    struct refusal *refusals;
    size_t refusal_count;
    bool refuses_guarded; /* STRICT or a policy would apply to a refused service */
};

void registration_init(struct registration *g);
void registration_done(struct registration *g);
/* Check the registration and write the accepted services to the registry. *changed says whether
 * that changed a row. After a failure the agent must not be sent a result. */
int registration_apply(struct server_state *s, struct str host_id, const struct node *registration,
                       struct registration *out, bool *changed, struct err *err);
/* The same without writing: *need says what registration_apply would write. */
int registration_judge(struct server_state *s, struct str host_id, const struct node *registration,
                       struct registration *out, enum registry_need *need, struct err *err);
/* Store a new address of the host; an empty one changes nothing. */
int registration_set_address(struct server_state *s, struct str host_id, struct str address,
                             struct err *err);
/* Compare the refused services, and the labels without a grant. */
bool registration_same_refusals(const struct registration *a, const struct registration *b);
/* Write the refused services as an array. */
void registration_write_refusals(struct json_writer *w, const char *name,
                                 const struct registration *g);
/* Remove the services that a host may no longer offer. For the writer. A failure is logged. */
void registration_recheck(struct server_state *s, struct str host_id);
